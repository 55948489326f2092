//! The dialogue of `restore`. The library does the work.

use super::{
    advertise, input, name, output,
    recover::{agree, names, say_kept, say_next_steps, typed},
};
use crate::{
    config::Config,
    daemon::{self, Restore},
    host::shares,
};
use clap::ArgMatches;
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use std::{
    error::Error,
    fs::File,
    io::{self, IsTerminal as _, Read as _},
    net::{SocketAddr, UdpSocket},
    path::{Path, PathBuf},
};
use waifud_api::{backup::RecoverySheet, cluster::ClusterBackup, time::Time};
use waifud_common::{
    causes::chain,
    nfs::{self, NfsError, Share},
    text::decode,
};
use waifud_consensus::recover::StateCopy;
use waifud_model::token::ApiToken;
use waifud_vms::backups::fetch_state;

/// A recovery sheet with a chain of certificates is smaller.
const SHEET_MAX: u64 = 256 << 10;

pub(super) async fn restore(config: &Config, matches: &ArgMatches) -> Result<(), Box<dyn Error>> {
    let file = matches.get_one::<PathBuf>("file").ok_or("no backup was given")?;
    let target = target(file, matches)?;
    let password = target.as_ref().map_or_else(|| password(matches), |target| Ok(target.password.clone()))?;
    let id = matches.get_one::<String>("backup").cloned();
    let fetched = match target {
        Some(target) => {
            let location = target.location.clone();
            tokio::task::spawn_blocking(move || mount_share(&location)).await??;
            Some(tokio::task::spawn_blocking(move || fetch_state(target.into(), id.as_deref())).await??)
        }
        None if id.is_some() => return Err("--backup needs a recovery sheet or the location of a target".into()),
        None => None,
    };
    let file = fetched.as_ref().map_or(file.as_path(), |fetched| fetched.file.path());
    let is_drill = matches.get_flag("drill");
    let mut restore =
        Restore::open(config, file, &password, name(config)?, is_drill && !matches.contains_id("name")).await?;
    // The other nodes would take its new history for a recovery, and advise following it.
    if is_drill && restore.is_real_member() {
        return Err(
            "this machine is a node of the cluster; a drill needs a spare machine that has not joined it".into()
        );
    }
    let (node, is_new) = (restore.node.clone(), restore.is_new);
    let address = address(config, node.advertise).await;
    if let Some(fetched) = &fetched {
        output::hint(&format!("the backup was made at {}", Time(fetched.at)));
    }
    if !is_drill {
        match restore.survey(config).await {
            Ok(survey) => restore.others = survey,
            Err(error) => output::hint(&format!("warning: {}", chain(&error))),
        }
    }
    say_content(&restore);
    if !is_drill {
        warn_if_working(&restore);
    }
    if io::stdin().is_terminal() || restore.others.survivors.iter().any(|other| other.quorum) {
        agree(matches, node.name.as_str())?;
    }
    let kept = restore.carry_out(address, is_drill).await?;
    output::result(&format!("this machine is {} of the restored cluster", node.name));
    output::hint(&format!("other nodes reach it at {address}; to change that, set [node] advertise"));
    if is_new {
        match daemon::replace_default_pool(config, &node).await {
            Ok(true) => output::result("its default pool starts empty"),
            Ok(false) => {}
            Err(error) => output::hint(&format!("its default pool cannot be used yet: {}", chain(&error))),
        }
    }
    if is_drill {
        output::hint(
            "this is a drill: this cluster treats all backup targets as read-only, sends no notifications, opens no forwards, \
             lets its guests reach only each other, \
             and leaves Ceph, NFS pools and the real nodes' pools alone\n\
             start it: systemctl start waifud",
        );
    } else {
        say_next_steps(if is_new { " TOKEN" } else { "" });
        if is_new {
            output::hint(
                "create the token, for machines that do not know this one yet, here: waifuctl cluster token create",
            );
        }
    }
    if let Some(fetched) = fetched {
        output::result(&format!("its state is that of {}", Time(fetched.at)));
        output::hint("restore the VMs whose disks are lost from the same target: waifuctl backup restore --lost");
    }
    say_kept(kept);
    Ok(())
}

/// The address to record for a restored node. Unless one is configured, the `recorded` one stays if this machine has it.
async fn address(config: &Config, recorded: SocketAddr) -> SocketAddr {
    let listen = config.node.listen;
    if config.node.advertise.is_none() && listen.ip().is_unspecified() && UdpSocket::bind((recorded.ip(), 0)).is_ok() {
        return SocketAddr::new(recorded.ip(), listen.port());
    }
    advertise(config).await.unwrap_or_else(|error| {
        output::hint(&format!("warning: the node keeps its address from the backup: {error}"));
        recorded
    })
}

/// Shows what a backup contains, and how it differs from the present state.
fn say_content(restore: &Restore) {
    let backup = &restore.backup;
    output::hint(&format!(
        "the backup's last change is of {}. It has {}, {}, and the nodes {}",
        Time(backup.applied.at),
        output::count(backup.vms.len(), "VM"),
        output::count(backup.tokens.len(), "token"),
        names(backup.nodes.iter().map(|node| &node.name))
    ));
    let tokens = |all: &[&ApiToken]| {
        names(all.iter().map(|token| format!("{} ({})", token.id, token.description.escape_debug())))
    };
    let revoked = restore.revoked();
    if !revoked.is_empty() {
        output::hint(&format!("tokens that stay revoked: {}", tokens(&revoked)));
    }
    let laptops = names(restore.deleted_laptops().iter().map(|laptop| &laptop.name));
    if !laptops.is_empty() {
        output::hint(&format!("laptops that stay deleted: {laptops}"));
    }
    output::hint(
        "its join tokens end. Tokens and laptops come back, unless this node or one that answers lacks them now",
    );
    let Ok(present) = &restore.replica.copy else {
        return output::hint(
            "nodes that were removed since are members again. Groups of single sign-on have their earlier rights",
        );
    };
    output::hint(&format!("this machine's last change is of {}", Time(present.applied.at)));
    let vms = |of: &StateCopy, not: &StateCopy| {
        names(of.vms.iter().filter(|(id, _)| !not.vms.contains_key(id)).map(|(_, name)| name))
    };
    let nodes = |of: &StateCopy, not: &StateCopy| {
        names(of.nodes.iter().filter(|node| not.nodes.iter().all(|other| other.id != node.id)).map(|node| &node.name))
    };
    let is_new =
        |token: &&ApiToken| present.tokens.iter().chain(revoked.iter().copied()).all(|other| other.id != token.id);
    let returning = Vec::from_iter(backup.tokens.iter().filter(is_new));
    let forwards =
        |of: &StateCopy, not: &StateCopy| names(of.forwards.iter().filter(|one| !not.forwards.contains(one)));
    let rules = |of: &StateCopy, not: &StateCopy| names(of.net_rules.iter().filter(|one| !not.net_rules.contains(one)));
    let groups = backup.sso.rules.iter().filter(|rule| !present.sso.rules.contains(rule));
    let provider = backup.sso.provider.iter().filter(|_| backup.sso.provider != present.sso.provider);
    for (what, which) in [
        ("tokens that are valid again", tokens(&returning)),
        (
            "groups that have their earlier rights again",
            names(groups.map(|rule| format!("{} ({})", rule.group, rule.role))),
        ),
        ("earlier settings of single sign-on that apply again", names(provider.map(|provider| &provider.issuer))),
        ("removed nodes that are members again", nodes(backup, present)),
        ("deleted VMs that are listed again", vms(backup, present)),
        ("deleted or replaced forwards that are open again", forwards(backup, present)),
        ("deleted rules of the firewall that apply again", rules(backup, present)),
        ("newer rules of the firewall that it lacks", rules(present, backup)),
        ("newer nodes that it lacks", nodes(present, backup)),
        ("newer VMs that it lacks", vms(present, backup)),
        ("newer forwards that it lacks", forwards(present, backup)),
    ] {
        if !which.is_empty() {
            output::hint(&format!("{what}: {which}"));
        }
    }
}

fn warn_if_working(restore: &Restore) {
    let survey = &restore.others;
    let working = names(survey.survivors.iter().filter(|other| other.quorum).map(|other| &other.name));
    let running = names(survey.unasked.iter().filter(|other| other.refuses).map(|other| &other.name));
    let votes_alone = restore.replica.copy.as_ref().is_ok_and(|copy| copy.voters.iter().eq([&restore.node.id]));
    let sign = if !working.is_empty() {
        format!("the cluster works: there is a quorum on {working}")
    } else if votes_alone {
        "the cluster works as soon as this node is started".to_owned()
    } else if !running.is_empty() {
        format!("the cluster may still work: waifud runs on {running}")
    } else {
        return;
    };
    output::hint(&format!(
        "warning: {sign}. A restore discards all changes since the backup. To test a backup, use a spare machine and: waifud \
         restore --drill FILE"
    ));
}

/// The backup target that the argument of `restore` names; none for a file of `waifuctl cluster backup`.
fn target(given: &Path, matches: &ArgMatches) -> Result<Option<RecoverySheet>, Box<dyn Error>> {
    let text = given.to_string_lossy();
    let is_server = ["s3:", "rest:", nfs::LOCATION].iter().any(|kind| text.starts_with(kind));
    if is_server || given.is_dir() {
        let location = if is_server { text.into_owned() } else { given.canonicalize()?.display().to_string() };
        return Ok(Some(RecoverySheet { location, password: password(matches)?, ..RecoverySheet::default() }));
    }
    let mut head = Vec::new();
    // If it cannot be read, the restore reports why.
    let read = File::open(given).and_then(|file| file.take(SHEET_MAX).read_to_end(&mut head));
    if read.is_err() || head.starts_with(ClusterBackup::HEAD) {
        return Ok(None);
    }
    let neither = |why: &dyn Error| {
        format!("{text} is no file of `waifuctl cluster backup`, and was read as a recovery sheet: {why}")
    };
    let sheet = decode(&head).map_err(|why| neither(&why))?;
    Ok(Some(sheet.parse::<RecoverySheet>().map_err(|why| neither(&why))?))
}

/// The unit that mounts for the daemon is stopped with it, and this command has the rights itself.
fn mount_share(location: &str) -> Result<(), NfsError> {
    let share = location.strip_prefix(nfs::LOCATION).map(str::parse::<Share>).transpose()?;
    let Some(share) = share.filter(|share| !share.is_mounted()) else { return Ok(()) };
    shares::attach(&share).map_err(|why| NfsError(format!("could not mount {share}: {why}")))
}

fn password(matches: &ArgMatches) -> Result<String, Box<dyn Error>> {
    let password = match matches.get_one::<PathBuf>("password-file") {
        Some(file) => input::read_text(file)?,
        None if io::stdin().is_terminal() => typed_unseen("password of the backup:")?,
        None => return Err("no password: give it with --password-file FILE, or - for standard input".into()),
    };
    Ok(password.trim().to_owned())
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
