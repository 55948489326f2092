//! The dialogues of `recover`, `rejoin` and `restore`. The library does the work.

use super::{input, joining_node, name, output, token};
use clap::ArgMatches;
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use std::{
    error::Error,
    fs::File,
    io::{self, BufRead as _, IsTerminal as _, Read as _},
    path::{Path, PathBuf},
};
use waifud_api::{
    backup::{RecoverySheet, SheetError},
    time::Time,
};
use waifud_common::{causes::chain, text::decode};
use waifud_node::{
    backups::fetch_state,
    config::Config,
    daemon::{self, Restored, Stopped},
};

/// A recovery sheet with a chain of certificates is smaller.
const SHEET_MAX: u64 = 256 << 10;
/// How a file of `waifuctl cluster backup` begins.
const AGE_HEAD: &[u8] = b"age-encryption.org/";

pub(super) async fn recover(config: &Config, matches: &ArgMatches) -> Result<(), Box<dyn Error>> {
    let node = Stopped::member(config).await?;
    let (own, last) = (node.name(), node.copy.last);
    output::result(&format!(
        "{own} has all changes up to number {last}, the last one of {}",
        Time(node.copy.applied.at)
    ));
    let others = node.survivors(config).await?;
    for other in &others {
        output::result(&format!("{} has all changes up to number {}", other.name, other.last));
    }
    if let Some(other) = others.iter().find(|other| other.quorum) {
        return Err(format!(
            "{} is in touch with a majority of the nodes that vote: the cluster works, and {own} can take part again. Start it: systemctl \
             start waifud",
            other.name
        )
        .into());
    }
    let newest = others.iter().max_by_key(|other| other.last).filter(|other| other.last > last);
    if let Some(newest) = newest {
        output::hint(&format!(
            "take over on {}, which has the newest changes: systemctl stop waifud; waifud recover",
            newest.name
        ));
    }
    if matches.get_flag("dry-run") {
        return Ok(());
    }
    if newest.is_some() && matches.get_flag("yes") {
        return Err(format!("nothing was changed. To take over on {own} anyway, omit --yes").into());
    }
    output::hint(
        "This discards changes that only other nodes have, and excludes them until you run `waifud rejoin` there.",
    );
    agree(matches, &own)?;
    let kept = node.take_over().await?;
    output::result(&format!("{own} takes over at its next start"));
    output::hint(
        "start it: systemctl start waifud\nthen remove the nodes that are lost: waifuctl node remove NAME --force",
    );
    say_kept(kept);
    Ok(())
}

pub(super) async fn rejoin(config: &Config, matches: &ArgMatches) -> Result<(), Box<dyn Error>> {
    let node = Stopped::member(config).await?;
    let own = node.name();
    output::hint(&format!(
        "{own} will replace its copy of the cluster's state, whose last change is of {}, with that of the other nodes.",
        Time(node.copy.applied.at)
    ));
    let has_token = matches.contains_id("token") || matches.contains_id("token-file");
    let token = if has_token { Some((token(matches)?, joining_node(config).await?)) } else { None };
    agree(matches, &own)?;
    let kept = node.rejoin(token).await?;
    output::result(&format!("{own} takes the others' state at its next start"));
    output::hint("start it: systemctl start waifud");
    say_kept(kept);
    Ok(())
}

pub(super) async fn restore(config: &Config, matches: &ArgMatches) -> Result<(), Box<dyn Error>> {
    let file = matches.get_one::<PathBuf>("file").ok_or("no backup was given")?;
    let target = target(file, matches)?;
    let password = target.as_ref().map_or_else(|| password(matches), |target| Ok(target.password.clone()))?;
    let id = matches.get_one::<String>("backup").cloned();
    let fetched = match target {
        Some(target) => Some(tokio::task::spawn_blocking(move || fetch_state(target.into(), id.as_deref())).await??),
        None if id.is_some() => return Err("--backup needs a recovery sheet or the location of a target".into()),
        None => None,
    };
    let file = fetched.as_ref().map_or(file.as_path(), |fetched| fetched.file.path());
    let Restored { node, is_new, kept } = daemon::restore(config, file, &password, name(config)?).await?;
    output::result(&format!("this machine is {} of the restored cluster", node.name));
    if is_new {
        match daemon::replace_default_pool(config, &node).await {
            Ok(true) => output::result("its default pool starts empty"),
            Ok(false) => {}
            Err(error) => output::hint(&format!("its default pool cannot be used yet: {}", chain(&error))),
        }
    }
    let token = if is_new { " TOKEN" } else { "" };
    output::hint(&format!(
        "start it: systemctl start waifud\n\
         on each other node that is left: systemctl stop waifud; waifud rejoin{token}; systemctl start waifud\n\
         then remove the nodes that are lost: waifuctl node remove NAME --force",
    ));
    if let Some(fetched) = fetched {
        output::result(&format!("its state is that of {}", Time(fetched.at)));
        output::hint("restore the VMs whose disks are lost from the same target: waifuctl backup restore --lost");
    }
    if is_new {
        output::hint(
            "create the token, for machines that do not know this one yet, here: waifuctl cluster token create",
        );
    }
    say_kept(kept);
    Ok(())
}

/// The backup target that the argument of `restore` names; none for a file of `waifuctl cluster backup`.
fn target(given: &Path, matches: &ArgMatches) -> Result<Option<RecoverySheet>, Box<dyn Error>> {
    let text = given.to_string_lossy();
    let is_server = text.starts_with("s3:") || text.starts_with("rest:");
    if is_server || given.is_dir() {
        let location = if is_server { text.into_owned() } else { given.canonicalize()?.display().to_string() };
        return Ok(Some(RecoverySheet { location, password: password(matches)?, ..RecoverySheet::default() }));
    }
    let mut head = Vec::new();
    // If it cannot be read, the restore reports why.
    let read = File::open(given).and_then(|file| file.take(SHEET_MAX).read_to_end(&mut head));
    if read.is_err() || head.starts_with(AGE_HEAD) {
        return Ok(None);
    }
    match decode(&head).map(|text| text.parse()) {
        Ok(Err(error @ SheetError::Quote)) => Err(error.into()),
        sheet => Ok(sheet.ok().and_then(Result::ok)),
    }
}

fn password(matches: &ArgMatches) -> Result<String, Box<dyn Error>> {
    let password = match matches.get_one::<PathBuf>("password-file") {
        Some(file) => input::read_text(file)?,
        None if io::stdin().is_terminal() => typed_unseen("password of the backup:")?,
        None => return Err("no password: give it with --password-file FILE, or - for standard input".into()),
    };
    Ok(password.trim().to_owned())
}

fn say_kept(kept: Option<PathBuf>) {
    if let Some(kept) = kept {
        output::hint(&format!("the previous state is kept in {}", kept.display()));
    }
}

/// Asks for the node's name, so that the user does not confirm out of habit.
fn agree(matches: &ArgMatches, name: &str) -> Result<(), Box<dyn Error>> {
    if matches.get_flag("yes") {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err("cannot ask for confirmation without a terminal; use --yes".into());
    }
    output::hint(&format!("type {name} to continue:"));
    if typed()?.trim() == name { Ok(()) } else { Err("nothing was changed".into()) }
}

fn typed() -> io::Result<String> {
    let mut typed = String::new();
    io::stdin().lock().read_line(&mut typed)?;
    Ok(typed)
}

/// Reads a line without echo, like getpass(3). Also disables the keys that would end this program and leave the terminal without echo.
fn typed_unseen(question: &str) -> io::Result<String> {
    output::hint(question);
    let before = tcgetattr(io::stdin())?;
    let mut unseen = before.clone();
    unseen.local_flags.remove(LocalFlags::ECHO | LocalFlags::ISIG);
    tcsetattr(io::stdin(), SetArg::TCSAFLUSH, &unseen)?;
    let password = typed();
    tcsetattr(io::stdin(), SetArg::TCSANOW, &before)?;
    password
}
