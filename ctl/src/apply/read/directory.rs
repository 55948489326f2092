//! Which files of a directory `apply` reads, and which it skips.
//!
//! A skipped file may describe a VM. Nothing is lost by that, unless VMs that are in no file are deleted.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};
use waifud_api::document::kinds;
use waifud_common::text::{decode_lossy, unix_lines};

/// The extensions of files with documents, in any case.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "toml"];

/// How much of a skipped file to look at: more than the comments before a first document.
const START: u64 = 64 << 10;

/// How deep to look into skipped directories.
const DEPTH: usize = 8;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Listed {
    /// The files with documents, sorted by name.
    pub(super) files: Vec<PathBuf>,
    /// All subdirectories, and other files except Compose files.
    pub(super) skipped: Vec<PathBuf>,
}

/// Lists a directory without its subdirectories, so that it is easy to see what is applied.
pub(super) fn list(directory: &Path) -> io::Result<Listed> {
    let mut listed = Listed::default();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_file() && has_known_extension(&path) {
            if !is_compose_file(&start(&path)) {
                listed.files.push(path);
            }
        } else if !is_by_product(&path) {
            listed.skipped.push(path);
        }
    }
    listed.files.sort();
    listed.skipped.sort();
    Ok(listed)
}

fn has_known_extension(path: &Path) -> bool {
    path.extension().is_some_and(|end| EXTENSIONS.iter().any(|known| end.eq_ignore_ascii_case(known)))
}

/// Whether an editor or a version control system made the file: `.git`, `.web.yaml.swp`, `web.yaml~`.
fn is_by_product(path: &Path) -> bool {
    let name = path.file_name().map(OsStr::to_string_lossy).unwrap_or_default();
    name.starts_with('.') || name.ends_with('~')
}

/// Whether a skipped file, or one in a skipped directory, seems to contain a document.
pub(crate) fn looks_like_document(path: &Path) -> bool {
    within(path, DEPTH)
}

fn within(path: &Path, depth: usize) -> bool {
    if path.is_dir() {
        let mut entries = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
        return depth > 0 && entries.any(|path| !is_by_product(&path) && within(&path, depth - 1));
    }
    // Reading a pipe could wait forever.
    if !path.is_file() {
        return false;
    }
    let text = start(path);
    text.lines().any(names_a_kind) && !is_compose_file(&text)
}

/// The beginning of a file; empty if it cannot be read.
fn start(path: &Path) -> String {
    let mut start = Vec::new();
    if File::open(path).and_then(|file| file.take(START).read_to_end(&mut start)).is_err() {
        return String::new();
    }
    // The end may be cut in the middle of a character.
    unix_lines(&decode_lossy(&start)).into_owned()
}

/// A Compose file can have any name. A document with a wrongly indented one in it must not count, because it would be skipped.
fn is_compose_file(text: &str) -> bool {
    const KEYS: [&str; 6] = ["services:", "include:", "networks:", "volumes:", "configs:", "secrets:"];
    let outermost = || text.lines().filter(|line| !line.starts_with([' ', '#']));
    outermost().any(|line| KEYS.iter().any(|key| line.starts_with(key))) && !outermost().any(names_a_kind)
}

/// Whether a line says which kind of object is described: `kind: vm`, `"kind": "vm"`, `vm:`, `[[vm]]`.
fn names_a_kind(line: &str) -> bool {
    let words: String = line.chars().filter(|c| c.is_ascii_alphanumeric() || [':', '_'].contains(c)).collect();
    kinds().any(|kind| {
        let is_list = [format!("{kind}:"), format!("[[{kind}]]")].iter().any(|head| line.trim_end() == head);
        is_list || words.contains(&format!("kind:{kind}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_recognised_in_skipped_files() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("notepad.yaml.txt");
        let utf16 = "\u{feff}kind: vm\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for yes in [
            b"# the shop\nkind: vm\nname: a\n".to_vec(),
            b"- {name: a, kind: 'template'}\n".to_vec(),
            b"{\n  \"kind\": \"vm\",\n  \"name\": \"a\"\n}".to_vec(),
            b"vm:\r\n- name: a\r\n".to_vec(),
            b"# old\rkind: vm\r".to_vec(),
            b"[[vm]]\nname = 'a'\n".to_vec(),
            utf16,
        ] {
            fs::write(&file, &yes).unwrap();
            assert!(looks_like_document(&file), "{}", String::from_utf8_lossy(&yes));
        }
        for no in [&b"the vm: it is old\n"[..], b"\x7fELF\0\xff", b"kind: Deployment\n", b""] {
            fs::write(&file, no).unwrap();
            assert!(!looks_like_document(&file), "{}", String::from_utf8_lossy(no));
        }
        assert!(!looks_like_document(Path::new("/dev/zero")) && !looks_like_document(Path::new("/nonexistent")));
    }

    #[test]
    fn directory_is_listed_without_by_products() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["UP.YAML", "b.Yml", "a.toml", "a.toml~", ".b.yml.swp", "notes.txt"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        fs::create_dir_all(dir.path().join("more.yaml")).unwrap();
        fs::create_dir(dir.path().join(".git")).unwrap();
        let Listed { files, skipped } = list(dir.path()).unwrap();
        let names = |paths: Vec<PathBuf>| -> Vec<_> {
            paths.iter().map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect()
        };
        assert_eq!(names(files), ["UP.YAML", "a.toml", "b.Yml"]);
        assert_eq!(names(skipped), ["more.yaml", "notes.txt"]);
        fs::write(dir.path().join("more.yaml/c.yaml"), "kind: vm\n").unwrap();
        assert!(looks_like_document(&dir.path().join("more.yaml")));
    }
}
