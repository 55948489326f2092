//! A kind of small file that a program keeps for itself, and what it means if one is damaged. The functions block.

use crate::files;
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use std::{
    fmt::Display,
    fs, io,
    path::{Path, PathBuf},
    str::FromStr,
};

#[derive(Debug, Clone, Copy)]
pub struct SideFile {
    /// Below the program's directory. Each part may have one `*`.
    pub path: &'static str,
    pub holds: &'static str,
    pub is_json: bool,
    pub damage: Damage,
}

#[derive(Debug, Clone, Copy)]
pub enum Damage {
    /// Only its name counts.
    Harmless,
    /// It counts as missing, with this effect.
    Skipped(&'static str),
    /// Going on without it would be unsafe, so reading it fails.
    Fails { effect: &'static str, remedy: &'static str },
}

impl Damage {
    pub fn effect(self) -> &'static str {
        match self {
            Self::Harmless => "nothing changes",
            Self::Skipped(effect) | Self::Fails { effect, .. } => effect,
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Self::Harmless | Self::Skipped(_) => "put it back from a copy, or delete it",
            Self::Fails { remedy, .. } => remedy,
        }
    }
}

impl SideFile {
    /// The last part of its path that all files of this kind share.
    pub fn name(&self) -> &'static str {
        self.path.split('/').take_while(|part| !part.contains('*')).last().unwrap_or_default()
    }

    /// The end that the names of all files of this kind share: all that follows the last `*` or `/`.
    pub const fn suffix(&self) -> &'static str {
        let mut start = self.path.len();
        while start > 0 && !matches!(self.path.as_bytes()[start - 1], b'*' | b'/') {
            start -= 1;
        }
        self.path.split_at(start).1
    }

    /// None if the file does not exist, or is skipped.
    pub fn read<T, E: Display>(&self, path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, E>) -> io::Result<Option<T>> {
        match (files::read(path)?.as_deref().map(parse).transpose(), self.damage) {
            (Ok(value), _) => Ok(value),
            (Err(error), Damage::Fails { .. }) => Err(self.unusable(path, &format!("is damaged ({error})"))),
            (Err(error), _) => {
                tracing::warn!(path = %path.display(), %error, "skipped a damaged file");
                Ok(None)
            }
        }
    }

    /// The error for a file of this kind, with the remedy. `why` continues a sentence that begins with the path.
    pub fn unusable(&self, path: &Path, why: &str) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("{} {why}; {}", path.display(), self.damage.remedy()))
    }

    pub fn read_json<T: DeserializeOwned>(&self, path: &Path) -> io::Result<Option<T>> {
        self.read(path, |bytes| serde_json::from_slice(bytes))
    }

    /// A file that cannot be read counts as missing, with a warning.
    pub fn read_json_or_warn<T: DeserializeOwned>(&self, path: &Path) -> Option<T> {
        self.read_json(path).unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "skipped a file that could not be read");
            None
        })
    }

    pub fn read_text<T: FromStr<Err: Display>>(&self, path: &Path) -> io::Result<Option<T>> {
        self.read(path, |bytes| String::from_utf8_lossy(bytes).trim().parse())
    }

    /// The files of this kind that should be JSON, and are not.
    pub fn find_damaged(&self, top: &Path) -> io::Result<Vec<PathBuf>> {
        if !self.is_json {
            return Ok(Vec::new());
        }
        let mut found = vec![top.to_owned()];
        for part in self.path.split('/') {
            found = found.iter().map(|dir| matching(dir, part)).collect::<io::Result<Vec<_>>>()?.concat();
        }
        let mut damaged = Vec::new();
        for path in found.into_iter().filter(|path| path.is_file()) {
            if files::read(&path)?.is_some_and(|bytes| serde_json::from_slice::<IgnoredAny>(&bytes).is_err()) {
                damaged.push(path);
            }
        }
        Ok(damaged)
    }
}

fn matching(dir: &Path, pattern: &str) -> io::Result<Vec<PathBuf>> {
    let Some((start, end)) = pattern.split_once('*') else { return Ok(vec![dir.join(pattern)]) };
    let mut found = Vec::new();
    for entry in files::if_exists(fs::read_dir(dir))?.into_iter().flatten() {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with(start) && name.ends_with(end) && !name.starts_with(files::UNFINISHED) {
            found.push(dir.join(name));
        }
    }
    Ok(found)
}

/// Replaces a file durably, and makes its directory a private one first.
pub fn write_json(dir: &Path, name: &str, value: &impl Serialize) -> io::Result<()> {
    files::private_dir(dir)?;
    files::replace(&dir.join(name), &serde_json::to_vec_pretty(value)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_found_and_has_its_stated_effect() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("notes");
        let skipped = SideFile { path: "notes/*.json", holds: "", is_json: true, damage: Damage::Skipped("") };
        assert!(skipped.find_damaged(top.path()).unwrap().is_empty());
        write_json(&dir, "good.json", &1).unwrap();
        for name in ["bad.json", ".new-1.json", "other"] {
            fs::write(dir.join(name), "{").unwrap();
        }
        assert_eq!(skipped.find_damaged(top.path()).unwrap(), [dir.join("bad.json")]);
        assert_eq!(["good.json", "bad.json"].map(|name| skipped.read_json(&dir.join(name)).unwrap()), [Some(1), None]);
        let needed = SideFile { damage: Damage::Fails { effect: "", remedy: "mend it" }, ..skipped };
        assert!(needed.read_json::<u8>(&dir.join("bad.json")).unwrap_err().to_string().ends_with("mend it"));
    }
}
