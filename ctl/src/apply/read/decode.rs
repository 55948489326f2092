//! Turns a tree into a typed document. Reports all invalid fields, not only the first: removes each invalid field and parses the
//! rest again.

use super::{
    Origin, WantedForward, WantedObject, WantedTemplate, WantedVm,
    mend::{Mended, clear_nulls, compose_as_mapping, forward_as_text, mend, rule_as_text, settings_as_text, variants},
    tree::{Fault, Path, Tree},
};
use crate::{
    app::Project,
    apply::stacks,
    documents::{Sources, filled, ssh_keys},
    image::{Image, Source},
    typed,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::Segment;
use std::{
    collections::BTreeSet,
    path::{Path as FilePath, PathBuf},
};
use waifud_api::{
    document::{self, ComposeDocument, TemplateDocument, VmDocument},
    firewall::NetRuleSpec,
    forward::ForwardCreate,
    object,
    user_data::UserDataIn,
};
use waifud_model::{checksum::Checksum, cloud_init::ssh_keys::has_private_key, firewall::Rule};

pub(super) enum Described {
    Vm(Box<WantedVm>),
    Template(WantedTemplate),
    Object(WantedObject),
    Forward(WantedForward),
    Rule(Rule),
}

/// The maximum edit distance for a suggested field name.
const SLIPS: usize = 2;

/// Parses a document. Its kind is in the document or given by the list that contains it.
pub(super) fn document(
    file: &str,
    dir: &FilePath,
    mut tree: Tree,
    kind: Option<&str>,
) -> Result<Described, Vec<Fault>> {
    let line = tree.line(&[]).unwrap_or(1);
    let mut reader = Reader { file, dir, line, faults: Vec::new() };
    let kinds = kinds();
    let Value::Object(map) = &mut tree.value else {
        return Err(reader.only(line, format!("expected a document with fields and kind: {kinds}")));
    };
    let given = map.remove("kind");
    let kind = match (given, kind) {
        (Some(Value::String(given)), None) => given,
        (Some(Value::String(given)), Some(kind)) if given == kind => given,
        (None, Some(kind)) => kind.to_owned(),
        (None, None) => return Err(reader.only(line, format!("kind is missing; use {kinds}"))),
        (Some(other), _) => {
            let line = tree.line(&["kind".to_owned()]).unwrap_or(line);
            return Err(reader.only(line, format!("kind: {other} does not belong here; use {kinds}")));
        }
    };
    let described = match kind.as_str() {
        "vm" => {
            clear_nulls(&mut tree);
            settings_as_text(&mut tree);
            compose_as_mapping(&mut tree);
            reader.refuse_added_time(&mut tree);
            reader.typed(&mut tree).and_then(|document| reader.vm(document, &tree))
        }
        "template" => {
            let checksums = ["sha256", "sha512"].map(|field| reader.take_checksum(&mut tree, field));
            reader.typed(&mut tree).and_then(|document| reader.template(document, checksums, &tree))
        }

        "forward" | "rule" if tree.value["ports"].is_array() => {
            return Err(reader.only(line, "ports: write one document for each port or range".to_owned()));
        }
        "forward" => {
            forward_as_text(&mut tree);
            let is_exclusive = reader.take_exclusive(&mut tree);
            reader.typed(&mut tree).map(|document| reader.forward(document, is_exclusive))
        }
        "rule" => reader.rule(&mut tree),
        other if let Some(row) = object::find(other) => reader.object(row, &mut tree).map(Described::Object),
        other => {
            let line = tree.line(&["kind".to_owned()]).unwrap_or(line);
            return Err(reader.only(line, format!("kind: {other:?} is unknown; use {kinds}")));
        }
    };
    described.filter(|_| reader.faults.is_empty()).ok_or(reader.faults)
}

fn kinds() -> String {
    format!("one of {}", Vec::from_iter(document::kinds()).join(", "))
}

pub(super) struct Reader<'a> {
    file: &'a str,
    dir: &'a FilePath,
    line: usize,
    faults: Vec<Fault>,
}

impl Reader<'_> {
    pub(super) fn fault(&mut self, line: usize, what: impl Into<String>) {
        self.faults.push(Fault { file: self.file.to_owned(), line: Some(line), what: what.into() });
    }

    fn only(&mut self, line: usize, what: String) -> Vec<Fault> {
        self.fault(line, what);
        std::mem::take(&mut self.faults)
    }

    /// Returns none if the document cannot be parsed; the reasons are in `faults`.
    fn typed<T: DeserializeOwned>(&mut self, tree: &mut Tree) -> Option<T> {
        self.typed_by(tree, |value| serde_path_to_error::deserialize(value))
    }

    pub(super) fn typed_by<T>(
        &mut self,
        tree: &mut Tree,
        read: fn(&Value) -> Result<T, serde_path_to_error::Error<serde_json::Error>>,
    ) -> Option<T> {
        // One message for each value is enough, and a required field that was removed for its value is not missing.
        let mut reported = BTreeSet::<Path>::new();
        loop {
            let error = match read(&tree.value) {
                Ok(document) => return Some(document),
                Err(error) => error,
            };
            let path: Path = error.path().iter().filter_map(step).collect();
            let why = error.into_inner().to_string();
            if let Some(missing) = between(&why, "missing field `") {
                if !reported.contains(&[&path[..], &[missing.to_owned()]].concat()) {
                    let line = tree.line(&path).unwrap_or(self.line);
                    self.fault(line, format!("{missing} is missing"));
                }
                if !tree.fill(&path, missing) {
                    return None;
                }
                continue;
            }
            let line = tree.line(&path).unwrap_or(self.line);
            match mend(tree, &path, &why) {
                Some(Mended::Accepted) => continue,
                Some(Mended::Refused(what)) => {
                    self.fault(line, format!("{}: {what}", path.join(".")));
                    reported.insert(path);
                    continue;
                }
                None => {}
            }
            if reported.insert(path.clone()) {
                self.fault(line, describe(&path, &why));
            }
            if !tree.remove(&path) {
                return None;
            }
        }
    }

    /// Reads a checksum in any published form, and leaves its field empty.
    fn take_checksum(&mut self, tree: &mut Tree, field: &str) -> Option<Checksum> {
        let path = [field.to_owned()];
        let line = tree.line(&path).unwrap_or(self.line);
        // Digits alone are a number in YAML.
        let written = tree.written.get(&path[..]).cloned();
        let value = tree.at(&path).filter(|value| !value.is_null())?;
        let text = value.as_str().map(str::to_owned).or(written)?;
        *value = Value::Null;
        text.parse().map_err(|why| self.fault(line, format!("{field}: {why}"))).ok()
    }

    /// Each run would add it again.
    fn refuse_added_time(&mut self, tree: &mut Tree) {
        let path = ["expires".to_owned()];
        if tree.value["expires"].as_str().is_some_and(|life| life.trim_start().starts_with('+')) {
            let why = "expires: a file cannot add time; write the whole time from the VM's creation, without the plus";
            self.fault(tree.line(&path).unwrap_or(self.line), why);
            tree.remove(&path);
        }
    }

    /// Refuses sizes that are small numbers without a unit, as the command line does.
    fn check_units(&mut self, tree: &Tree) {
        let plain = ["memory", "memory_max", "disk"].into_iter();
        let plain = plain.filter_map(|field| Some((vec![field.to_owned()], tree.value.get(field)?)));
        let disks = tree.value.get("disks").and_then(Value::as_object).into_iter().flatten();
        let disks = disks.map(|(name, size)| (vec!["disks".to_owned(), name.clone()], size));
        for (path, size) in plain.chain(disks) {
            let text = match size {
                Value::String(text) => text.clone(),
                Value::Number(number) => number.to_string(),
                _ => continue,
            };
            if let Err(why) = typed::size(&text) {
                self.fault(tree.line(&path).unwrap_or(self.line), format!("{}: {why}", path.join(".")));
            }
        }
    }

    fn vm(&mut self, mut document: VmDocument, tree: &Tree) -> Option<Described> {
        self.check_units(tree);
        let mut sources = Sources::default();
        let at = |field: &str| tree.line(&[field.to_owned()]).unwrap_or(self.line);
        let lines = ["user_data", "user_data_file", "network_config", "network_config_file", "ssh_key_files"].map(at);
        let user_data = document.user_data_file.take();
        self.load("user_data", user_data, &mut document.user_data, [lines[0], lines[1]], &mut sources);
        let network_config = document.network_config_file.take();
        self.load("network_config", network_config, &mut document.network_config, [lines[2], lines[3]], &mut sources);
        if document.ssh_keys.iter().flatten().any(|key| has_private_key(key)) {
            let line = tree.line(&["ssh_keys".to_owned()]).unwrap_or(self.line);
            self.fault(line, "ssh_keys: there is a private key, but only public ones are sent");
        }
        if let Some(files) = document.ssh_key_files.take() {
            let paths: Vec<_> = files.iter().map(|file| self.beside(file)).collect();
            match ssh_keys(&paths) {
                Ok(keys) => document.ssh_keys.get_or_insert_default().extend(keys),
                Err(failure) => self.fault(lines[4], format!("ssh_key_files: {failure}")),
            }
        }
        let project = document.compose.clone().and_then(|compose| self.project(compose, tree)).map(Box::new);
        Some(Described::Vm(Box::new(WantedVm { origin: self.origin(), document, sources, project })))
    }

    /// Checks the field `compose`, and reads its files.
    fn project(&mut self, compose: ComposeDocument, tree: &Tree) -> Option<Project> {
        let line = tree.line(&["compose".to_owned()]).unwrap_or(self.line);
        if compose.path.is_some() != compose.files.is_empty() && self.faults.is_empty() {
            self.fault(line, "compose: it needs one of path and files");
        }
        // A forgotten value must not open the ports.
        for (field, is_empty) in [("at", compose.at.is_none()), ("from", compose.from.is_empty())] {
            if is_empty && tree.value["compose"].get(field).is_some() {
                self.fault(line, format!("compose.{field}: it is empty; give it a value, or leave it out"));
            }
        }
        let path = compose.path.as_deref().map(|path| self.beside(path));
        stacks::project(compose, path).map_err(|failure| self.fault(line, format!("compose: {failure}"))).ok()
    }

    /// Reads user-data or network-config, from a file or from the document itself.
    fn load(
        &mut self,
        field: &'static str,
        file: Option<String>,
        inline: &mut Option<Option<UserDataIn>>,
        [at, file_at]: [usize; 2],
        sources: &mut Sources,
    ) {
        // An empty text means that there is none.
        *inline = inline.take().map(|data| data.and_then(filled));
        let Some(file) = file else {
            if inline.is_some() {
                sources.note(field, format!("{}:{at}: {field}", self.file));
            }
            return;
        };
        if inline.is_some() {
            return self.fault(file_at, format!("{field}_file: cannot be used together with {field}"));
        }
        match sources.read(field, &self.beside(&file)) {
            Ok(read) => *inline = Some(filled(read)),
            Err(failure) => self.fault(file_at, format!("{field}_file: {failure}")),
        }
    }

    /// The path of a file that a document names, relative to the document.
    pub(super) fn beside(&self, file: &str) -> PathBuf {
        // `-` alone would mean stdin.
        if file == "-" { self.dir.join("./-") } else { self.dir.join(file) }
    }

    fn template(
        &mut self,
        document: TemplateDocument,
        [sha256, sha512]: [Option<Checksum>; 2],
        tree: &Tree,
    ) -> Option<Described> {
        let at = |field: &str| tree.line(&[field.to_owned()]).unwrap_or(self.line);
        let [url_at, file_at, upstream_at] = ["url", "file", "upstream"].map(at);
        if sha256.is_some() && sha512.is_some() {
            self.fault(at("sha512"), "sha512: cannot be used together with sha256");
        }
        let checksum = sha256.or(sha512);
        let has_checksum = checksum.is_some() || self.faults.iter().any(|fault| fault.what.starts_with("sha"));
        let system = document.system();
        let (keep, manual_refresh) = (document.keep, document.manual_refresh);
        let source = match (document.url, document.file, has_checksum) {
            (url, file, _) if let Some(upstream) = document.upstream => {
                let is_alone = url.is_none() && file.is_none() && !has_checksum;
                let source = upstream_source(upstream, document.sums, is_alone);
                source.map_err(|why| self.fault(upstream_at, format!("upstream: {why}"))).ok()?
            }
            _ if document.sums.is_some() => {
                self.fault(self.line, "sums: it needs upstream in place of url");
                return None;
            }
            (Some(_), Some(_), _) => {
                self.fault(file_at, "file: cannot be used together with url");
                return None;
            }
            (Some(_), None, false) => {
                self.fault(url_at, "url: sha256 or sha512 is missing; it is needed to verify the image");
                return None;
            }
            (None, None, _) => {
                self.fault(self.line, "url (with sha256 or sha512), upstream or file is missing");
                return None;
            }
            (Some(url), None, true) => Source::Url { url, sums: None },
            (None, Some(file), _) => Source::File(self.beside(&file)),
        };
        if let Source::File(path) = &source
            && let Err(error) = std::fs::metadata(path)
        {
            self.fault(file_at, format!("file: {}: {error}", path.display()));
        }
        let image = Image { source, checksum, system };
        Some(Described::Template(WantedTemplate {
            origin: self.origin(),
            name: document.name,
            image,
            keep,
            manual_refresh,
        }))
    }

    fn forward(&mut self, document: ForwardCreate, is_exclusive: bool) -> Described {
        if [document.vm.is_some(), document.labels.is_some(), document.cluster].iter().filter(|is| **is).count() != 1 {
            self.fault(self.line, "a forward needs one of vm, labels and cluster: true");
        }
        if document.ports.is_none() && document.at.is_none() && self.faults.is_empty() {
            self.fault(self.line, "ports or at is missing");
        }
        Described::Forward(WantedForward { origin: self.origin(), document, is_exclusive })
    }

    fn rule(&mut self, tree: &mut Tree) -> Option<Described> {
        rule_as_text(tree);
        let document: NetRuleSpec = self.typed(tree).filter(|_| self.faults.is_empty())?;
        document.rule().map(Described::Rule).map_err(|why| self.fault(self.line, why)).ok()
    }

    pub(super) fn origin(&self) -> Origin {
        Origin { file: self.file.to_owned(), line: self.line }
    }
}

fn upstream_source(upstream: String, sums: Option<String>, is_alone: bool) -> Result<Source, String> {
    match upstream.strip_prefix("catalog:") {
        _ if !is_alone => Err("cannot be used together with url, file or a checksum".to_owned()),
        Some(_) if sums.is_some() => Err("an entry of the catalog has its own sums".to_owned()),
        Some(entry) => entry.trim().parse().map(Source::Catalog).map_err(|error| format!("{error}")),
        None => Ok(Source::Url { url: upstream, sums }),
    }
}

fn step(segment: &Segment) -> Option<String> {
    match segment {
        Segment::Map { key } => Some(key.clone()),
        Segment::Seq { index } => Some(index.to_string()),
        Segment::Enum { variant } => Some(variant.clone()),
        Segment::Unknown => None,
    }
}

fn between<'a>(text: &'a str, before: &str) -> Option<&'a str> {
    text.strip_prefix(before)?.split_once('`').map(|(name, _)| name)
}

/// Rewrites an error message of serde for users.
fn describe(path: &[String], why: &str) -> String {
    let Some(unknown) = between(why, "unknown field `") else {
        if let Some(known) = variants(why) {
            let typed = why.split('`').nth(1).unwrap_or_default();
            return format!("{}: {typed:?} is unknown; use one of {}", path.join("."), known.join(", "));
        }
        // serde mentions Rust types.
        let why = why.replace("expected u32", "expected a whole number");
        let why = why.replace("expected a boolean", "expected true or false");
        let network = if path == ["from"] && why.contains("expected a map") {
            " of labels; for a network, use from_network"
        } else {
            ""
        };
        return format!("{}: {why}{network}", path.join("."));
    };
    let known: Vec<_> = why.split('`').skip(3).step_by(2).collect();
    let near = known.iter().map(|name| (strsim::damerau_levenshtein(unknown, name), name)).min();
    match near {
        _ if unknown.starts_with("forward") => "each forward is a document of its own, with kind: forward".to_owned(),
        _ if matches!(unknown, "rules" | "allow" | "firewall") => {
            "each rule is a document of its own, with kind: rule, to, ports and from".to_owned()
        }
        Some((slips, name)) if slips <= SLIPS => format!("there is no field {unknown:?}; did you mean {name:?}?"),
        _ => format!("there is no field {unknown:?}; the fields are {}", known.join(", ")),
    }
}
