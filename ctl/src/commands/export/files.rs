//! `export --dir`: writes one file for each document.

use super::{Args, text};
use crate::{
    apply::{export, read},
    context::Context,
    exit::Failure,
};
use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};
use waifud_api::{document::Document, exit::Exit};
use waifud_common::files;

/// The first line of a file. One without it is a person's own, and is never replaced.
const MARK: &str = "# The next waifuctl export replaces this file.";
const MARK_WITH_USER_DATA: &str = "# The next waifuctl export --with-user-data replaces this file.";

/// Leaves other files alone, but names those that `apply` would read too.
pub(super) fn write(context: &Context, args: &Args, dir: &Path, documents: &[Document]) -> Result<(), Failure> {
    fs::create_dir_all(dir).map_err(|error| fault(dir, &error))?;
    let mut others = BTreeSet::from_iter(read::files_in(dir).map_err(|error| fault(dir, &error))?);
    let mark = if args.with_user_data { MARK_WITH_USER_DATA } else { MARK };
    let mut changed = Vec::new();
    for document in documents {
        let path = dir.join(format!("{}.{}", export::file_stem(document), if args.toml { "toml" } else { "yaml" }));
        let text = format!("{mark}\n{}", text(args, std::slice::from_ref(document))?);
        others.remove(&path);
        match files::read(&path).map_err(|error| fault(&path, &error))? {
            Some(old) if old == text.as_bytes() => continue,
            Some(old) => check_replaceable(&path, &String::from_utf8_lossy(&old), mark)?,
            None => {}
        }
        changed.push((path, text));
    }
    for (path, text) in changed {
        // `apply --exact` would take half a file for the whole truth. It skips names that end like this one.
        let partial = path.with_added_extension("~");
        let mode = if args.with_user_data { 0o600 } else { 0o666 };
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&partial);
        let written =
            file.and_then(|mut file| file.write_all(text.as_bytes())).and_then(|()| fs::rename(&partial, &path));
        written.map_err(|error| fault(&path, &error))?;
    }
    context.progress.done(&format!("{} has the export", dir.display()), &format!("{} files", documents.len()));
    for path in others.iter().filter(|_| args.all) {
        context.hint(&format!(
            "{} is no part of it, but apply reads it too; delete it if its object is gone",
            path.display()
        ));
    }
    Ok(())
}

fn check_replaceable(path: &Path, old: &str, mark: &str) -> Result<(), Failure> {
    let (why, remedy) = match old.contains(MARK_WITH_USER_DATA) {
        _ if old.contains(MARK) || old.contains(mark) => return Ok(()),
        true => (
            "is from an export with cloud-init data or Compose files",
            "add --with-user-data, or choose another directory",
        ),
        false => ("is not from an export", "rename it, or choose another directory"),
    };
    Err(Failure::ended(Exit::Conflict, format!("{} {why}, so nothing was written", path.display()), remedy))
}

fn fault(path: &Path, error: &io::Error) -> Failure {
    Failure::Ended { exit: Exit::Failed, message: format!("{}: {error}", path.display()), hint: None }
}
