//! Puts files of a backup into a running guest, through its agent. Nothing in the guest is replaced.
//!
//! The archive is unpacked in a hidden directory beside the destination, so the files appear at once, and only when they are complete.

use super::note_reading;
use crate::{app::App, caller::Caller, ops::console_open, problem::Failure};
use futures::{StreamExt as _, stream::BoxStream};
use std::{io, path::Path};
use waifud_api::{
    agent::{ExecOutput, ExecRequest},
    backup::{BackupFileQuery, FilesRestored, RestoreFiles},
};
use waifud_control::ports::{AgentError, BackupsError, NewFile};
use waifud_model::{
    backup::{Backup, short_id},
    vm::{Console, Vm},
};

/// The most that is kept of a script's output.
const OUTPUT_MAX: usize = 8192;

/// Prints how many of the last parts of the path `$1` do not exist.
const MISSING: &str = r#"
command -v tar > /dev/null || { echo "the guest has no tar" >&2; exit 1; }
path=$1 count=0
until [ -e "$path/" ] || [ -z "$path" ]; do path=${path%/*} count=$((count + 1)); done
echo $count
"#;

/// Creates the directory `$1`, and the private one `$2` in it. The other arguments are directories to create first, each with its
/// owner and mode.
const BEGIN: &str = r#"
directory=$1 hidden=$2 && shift 2
while [ $# != 0 ]; do
    mkdir -m 700 "$1" && chown -h "$2" "$1" && chmod "$3" "$1" && shift 3 || exit 1
done
umask 022 && mkdir -p "$directory" && mkdir -m 700 "$hidden"
"#;

/// Unpacks `$1/archive`, moves its top entry `$2` to the first free name beside `$1`, and prints what it has added to the name.
/// `mv -n` leaves a file alone that has appeared meanwhile.
const FINISH: &str = r#"
cd -P "$1" && mkdir new && tar -xpf archive --numeric-owner -C new && rm archive || exit 1
exists() { [ -e "$1" ] || [ -L "$1" ]; }
end= count=1
while exists "../$2$end"; do
    end=.$3
    [ $count = 1 ] || end=$end-$count
    count=$((count + 1))
done
mv -n "new/$2" "../$2$end" || exit 1
! exists "new/$2" || { echo "another program has taken the name; try again" >&2; exit 1; }
! command -v restorecon > /dev/null || restorecon -R "../$2$end" >&2
printf %s "$end"
"#;

const DISCARD: &str = r#"rm -rf "$1""#;

pub(crate) async fn run(
    app: &App,
    caller: &Caller,
    (vm, backup): (&Vm, &Backup),
    request: RestoreFiles,
) -> Result<FilesRestored, Failure> {
    let directory = destination(&request)?;
    let RestoreFiles { path, disk, partition, volume, to, .. } = request;
    let query = BackupFileQuery { path: Some(path), disk, partition, volume, ..Default::default() };
    let top = app.backups.directory(backup, BackupFileQuery { itself: true, ..query.clone() }).await?.pop();
    let name = top.filter(|top| top.kind != "other").map(|top| top.name);
    let name = name.ok_or_else(|| BackupsError::Invalid("devices, pipes and sockets are not restored".to_owned()))?;
    let directory = directory.trim_end_matches('/');
    let hidden = format!("{directory}/.waifud-{:032x}", rand::random::<u128>());
    let failed = |error| Failure::Agent { vm: vm.name.clone(), error };
    let missing = script(app, vm, MISSING, &[directory]).await.map_err(failed)?;
    let mut arguments = vec![format!("{directory}/"), hidden.clone()];
    // The directories above a file may be all that keeps others from reading it.
    if to.is_none() {
        let count = missing.parse().map_err(|_| failed(AgentError::Refused(missing)))?;
        arguments.extend(as_in_backup(app, backup, directory, count).await?);
    }
    let (_, archive) = app.backups.file(backup, BackupFileQuery { archive: true, ..query }).await?;
    note_reading(app, caller, backup).await;

    let begun = script(app, vm, BEGIN, &Vec::from_iter(arguments.iter().map(String::as_str))).await;
    if begun.as_ref().err().is_none_or(AgentError::may_have_acted) {
        console_open::record(app, caller, vm, Console::FileWrite);
    }
    begun.map_err(failed)?;
    let end = unpack(app, vm, archive, [&hidden, &name, &format!("backup-{}", short_id(backup.id))]).await;
    if let Err(error) = script(app, vm, DISCARD, &[&hidden]).await {
        tracing::warn!(vm = %vm.name, %error, "could not delete a directory .waifud-* in a guest");
    }
    match end {
        Ok(end) => Ok(FilesRestored { path: format!("{directory}/{name}{end}"), renamed: !end.is_empty() }),
        Err(AgentError::BrokenOff(error)) => Err(BackupsError::Failed(format!("nothing was restored: {error}")).into()),
        Err(error) => Err(failed(error)),
    }
}

/// The path, owner and mode of `directory` and of those above it, `count` in all and the outermost first.
async fn as_in_backup(app: &App, backup: &Backup, directory: &str, count: usize) -> Result<Vec<String>, Failure> {
    let mut found = Vec::new();
    for path in Path::new(directory).ancestors().take(count).filter_map(Path::to_str) {
        let query = BackupFileQuery { path: Some(path.to_owned()), itself: true, ..Default::default() };
        let entry = app.backups.directory(backup, query).await?.pop();
        found.extend(entry.and_then(|entry| Some([path.to_owned(), entry.owner?, entry.mode?])));
    }
    Ok(found.into_iter().rev().flatten().collect())
}

async fn unpack(
    app: &App,
    vm: &Vm,
    archive: BoxStream<'static, io::Result<bytes::Bytes>>,
    arguments: [&str; 3],
) -> Result<String, AgentError> {
    app.agents.write(vm.id, NewFile { path: format!("{}/archive", arguments[0]), mode: None }, archive).await?;
    script(app, vm, FINISH, &arguments).await
}

/// The directory in the guest. Only a path in the system's own file system says where it was.
fn destination(request: &RestoreFiles) -> Result<String, Failure> {
    let wrong = |why: &str| Err(BackupsError::Invalid(why.to_owned()).into());
    let is_elsewhere = request.disk.is_some() || request.partition.is_some() || request.volume.is_some();
    let path = format!("/{}", request.path.trim_matches('/'));
    match &request.to {
        Some(to) if to.starts_with('/') && !to.contains('\0') => Ok(to.clone()),
        Some(_) => wrong("name the directory in the guest by its absolute path, such as /srv"),
        None if is_elsewhere => {
            wrong("name a directory in the guest, because it is unknown where that volume is mounted")
        }
        None => Ok(Path::new(&path).parent().and_then(Path::to_str).unwrap_or("/").to_owned()),
    }
}

/// Runs a script of the shell, and returns its output.
async fn script(app: &App, vm: &Vm, script: &str, arguments: &[&str]) -> Result<String, AgentError> {
    let command = ["/bin/sh", "-c", script, "sh"].iter().chain(arguments).map(ToString::to_string).collect();
    let mut output = app.agents.exec(vm.id, ExecRequest { command, stdin: None }).await.map_err(|error| match error {
        AgentError::Refused(why) => AgentError::Refused(format!(
            "files can be put back only into a guest with sh and tar ({why}); get them with backup get, and use file push"
        )),
        error => error,
    })?;
    let (mut out, mut errors) = (Vec::new(), Vec::new());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().replace(char::is_control, " ");
    while let Some(item) = output.next().await {
        match item {
            ExecOutput::Stdout { data } => out.extend(data.0),
            ExecOutput::Stderr { data } => errors.extend(data.0),
            ExecOutput::Exited { code: 0 } => return Ok(text(&out)),
            ExecOutput::Exited { .. } => return Err(AgentError::Refused(text(&errors))),
            ExecOutput::Lost { .. } | ExecOutput::Other => {}
        }
        out.truncate(OUTPUT_MAX);
        errors.truncate(OUTPUT_MAX);
    }
    Err(AgentError::Unanswered)
}
