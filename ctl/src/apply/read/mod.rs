//! Reads the files of `apply`. Returns all documents, or all errors with file and line.
//!
//! ```text
//!   paths ──> directory.rs ──> texts ──> yaml.rs, toml.rs ──> tree.rs: values with lines
//!                                                                │
//!         typed documents, with the files that they name <── decode.rs, mend.rs (other spellings)
//! ```

mod decode;
mod directory;
mod mend;
mod object;
mod toml;
mod tree;
mod yaml;

pub(crate) use directory::looks_like_document;
pub(crate) use tree::Fault;

use super::plan::Object;
use crate::{app::Project, documents::Sources, image::Image};
use decode::Described;
use directory::Listed;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};
use tree::Tree;
use waifud_api::{
    document::{VmDocument, kinds},
    forward::ForwardCreate,
    object::{ObjectSpec, Row},
};
use waifud_common::{files::read_input, text};
use waifud_model::{firewall::Rule, name::TemplateName};

/// The limit for one file, in MiB: enough for ten thousand VMs with 6 KiB of user-data each.
const FILE_MIB: u64 = 64;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    /// The file, as the user named it.
    pub(crate) file: String,
    pub(crate) line: usize,
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// A wanted VM. The contents of the files that its document names are in the document.
#[derive(Debug, Clone)]
pub(crate) struct WantedVm {
    pub(crate) origin: Origin,
    pub(crate) document: VmDocument,
    /// Where its user-data and network-config came from.
    pub(crate) sources: Sources,
    /// The files of its `compose`.
    pub(crate) project: Option<Box<Project>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WantedTemplate {
    pub(crate) origin: Origin,
    pub(crate) name: TemplateName,
    pub(crate) image: Image,
    pub(crate) keep: Option<u32>,
    pub(crate) manual_refresh: Option<bool>,
}

#[derive(Debug, Clone)]
pub(crate) struct WantedObject {
    pub(crate) origin: Origin,
    pub(crate) row: &'static Row,
    /// The cluster may spell it in another way.
    pub(crate) name: String,
    /// With the secrets that were found.
    pub(crate) spec: ObjectSpec,
    /// The other secrets that it refers to, each with the reason.
    pub(crate) missing: Vec<(&'static str, String)>,
    /// Whether it may belong to another cluster.
    pub(crate) is_exclusive: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WantedForward {
    pub(crate) origin: Origin,
    pub(crate) document: ForwardCreate,
    /// Whether its floating address may belong to another cluster.
    pub(crate) is_exclusive: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Wanted {
    pub(crate) templates: Vec<WantedTemplate>,
    pub(crate) vms: Vec<WantedVm>,
    pub(crate) objects: Vec<WantedObject>,
    pub(crate) forwards: Vec<WantedForward>,
    pub(crate) rules: Vec<Rule>,
    /// The kinds that have a document, or an empty list.
    pub(crate) mentioned: BTreeSet<&'static str>,
    /// Files and directories in the given directories that were not read.
    pub(crate) skipped: Vec<PathBuf>,
}

impl Wanted {
    fn add(&mut self, described: Described) {
        self.mentioned.insert(match &described {
            Described::Vm(_) => "vm",
            Described::Template(_) => "template",
            Described::Forward(_) => "forward",
            Described::Rule(_) => "rule",
            Described::Object(object) => object.row.info.kind,
        });
        match described {
            Described::Vm(vm) => self.vms.push(*vm),
            Described::Template(template) => self.templates.push(template),
            Described::Forward(forward) => self.forwards.push(forward),
            Described::Rule(rule) => self.rules.push(rule),
            Described::Object(object) => self.objects.push(object),
        }
    }
}

/// Reads files and directories; `-` is stdin.
pub(crate) fn read(paths: &[PathBuf]) -> Result<Wanted, Vec<Fault>> {
    let (mut wanted, mut faults) = (Wanted::default(), Vec::new());
    for path in paths {
        match files(path) {
            Ok(Listed { files, skipped }) => {
                files.iter().for_each(|path| file(path, &mut wanted, &mut faults));
                wanted.skipped.extend(skipped);
            }
            Err(fault) => faults.push(fault),
        }
    }
    twice(&wanted, &mut faults);
    if faults.is_empty() {
        if wanted.mentioned.is_empty() {
            let file = paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
            return Err(vec![Fault { file, line: None, what: "it contains no documents".to_owned() }]);
        }
        return Ok(wanted);
    }
    faults.sort();
    Err(faults)
}

/// Reads one document that comes from no file.
pub(crate) fn value(kind: &str, value: serde_json::Value) -> Result<Wanted, Vec<Fault>> {
    let (mut wanted, mut faults) = (Wanted::default(), Vec::new());
    let tree = Tree { value: serde_json::json!({ kind: [value] }), lines: BTreeMap::new(), written: BTreeMap::new() };
    within("", Path::new(""), tree, &mut wanted, &mut faults);
    if faults.is_empty() { Ok(wanted) } else { Err(faults) }
}

/// The files of a directory that are read.
pub(crate) fn files_in(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    directory::list(dir).map(|listed| listed.files)
}

/// The file itself, or the YAML and TOML files in a directory.
fn files(path: &Path) -> Result<Listed, Fault> {
    if crate::documents::is_stdin(path) || !path.is_dir() {
        return Ok(Listed { files: vec![path.to_owned()], ..Listed::default() });
    }
    let fault = |error: std::io::Error| Fault { file: path.display().to_string(), line: None, what: error.to_string() };
    directory::list(path).map_err(fault)
}

fn file(path: &Path, wanted: &mut Wanted, faults: &mut Vec<Fault>) {
    let stdin = crate::documents::is_stdin(path);
    let name = if stdin { "stdin".to_owned() } else { path.display().to_string() };
    let text = read_input(path, FILE_MIB).map_err(|error| error.to_string()).and_then(|bytes| {
        let text = text::decode(&bytes).map_err(|error| error.to_string())?;
        Ok(text::unix_lines(&text).into_owned())
    });
    let text = match text {
        Ok(text) => text,
        Err(what) => return faults.push(Fault { file: name, line: None, what }),
    };
    // Paths are relative to the document, or to the current directory for a document from stdin.
    let dir = if stdin { Path::new("") } else { path.parent().unwrap_or(Path::new("")) };
    let first = faults.len();
    match trees(path, &name, &text) {
        Ok(trees) => trees.into_iter().for_each(|tree| within(&name, dir, tree, wanted, faults)),
        Err(more) => faults.extend(more),
    }
    if let Some((line, what)) = faults.get(first).and_then(|fault| text::false_space_near(&text, fault.line?)) {
        faults.insert(first, Fault { file: name, line: Some(line), what });
    }
}

fn trees(path: &Path, name: &str, text: &str) -> Result<Vec<Tree>, Vec<Fault>> {
    // stdin has no file extension, so TOML is recognised by the header of a list.
    let listed = |line: &str| {
        kinds().any(|kind| [format!("[[{kind}]]"), format!("[{kind}]")].contains(&line.trim_end().to_owned()))
    };
    let is_toml = match path.extension() {
        Some(ending) => ending.eq_ignore_ascii_case("toml"),
        None => text.lines().any(listed),
    };
    if is_toml {
        toml::read(name, text).map(|tree| vec![tree])
    } else {
        yaml::read(name, text).map_err(|fault| vec![fault])
    }
}

/// Parses the documents of a tree: the tree itself, the items of a list, or the items of lists by kind.
fn within(name: &str, dir: &Path, tree: Tree, wanted: &mut Wanted, faults: &mut Vec<Fault>) {
    use serde_json::Value;
    let is_lists = |map: &&serde_json::Map<String, Value>| {
        !map.contains_key("kind")
            && !map.is_empty()
            && map.iter().all(|(key, value)| value.is_array() || value.is_object() && kinds().any(|kind| kind == key))
    };
    let lists = tree.value.as_object().filter(is_lists);
    wanted.mentioned.extend(kinds().filter(|kind| lists.is_some_and(|lists| lists.contains_key(*kind))));
    let mut one = |tree: Tree, kind: Option<&str>| match decode::document(name, dir, tree, kind) {
        Ok(described) => wanted.add(described),
        Err(more) => faults.extend(more),
    };
    match &tree.value {
        Value::Array(list) => {
            for (n, item) in list.iter().enumerate() {
                one(tree.part(&n.to_string(), item.clone()), None);
            }
        }
        Value::Object(map) if lists.is_some() => {
            for (kind, list) in map {
                let lists = tree.part(kind, list.clone());
                // TOML's `[alerts]`.
                if list.is_object() {
                    one(lists, Some(kind));
                    continue;
                }

                for (n, item) in list.as_array().into_iter().flatten().enumerate() {
                    one(lists.part(&n.to_string(), item.clone()), Some(kind));
                }
            }
        }
        _ => one(tree, None),
    }
}

/// Reports objects that are described more than once.
fn twice(wanted: &Wanted, faults: &mut Vec<Fault>) {
    let vms = wanted.vms.iter().map(|vm| (format!("vm {}", vm.document.name), &vm.origin));
    let templates = wanted.templates.iter().map(|template| (format!("template {}", template.name), &template.origin));
    let objects = wanted.objects.iter().map(|one| (Object::of(one.row, &one.name).to_string(), &one.origin));
    let forwards = wanted.forwards.iter().map(|one| (format!("forward {}", one.document.opening()), &one.origin));
    let mut seen = BTreeMap::<String, &Origin>::new();
    for (object, origin) in vms.chain(templates).chain(objects).chain(forwards) {
        if let Some(first) = seen.get(&object) {
            let what = format!("{object} is described twice; first in {first}");
            faults.push(Fault { file: origin.file.clone(), line: Some(origin.line), what });
        } else {
            seen.insert(object, origin);
        }
    }
}

#[cfg(test)]
mod tests;
