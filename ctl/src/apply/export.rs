//! Describes the cluster as documents for `apply`, and writes them. Applying them to the same cluster changes nothing. Pure.
//!
//! Most default values are left out, and a secret is a reference to a variable.

use crate::exit::Failure;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use waifud_api::{
    document::{Document, ForwardDocument, ObjectDocument, OrderedFields, TemplateDocument, VmDocument},
    firewall::NetRuleSpec,
    object::{Object, ObjectSpec, Row},
    template::Template,
};
use waifud_model::{digest::Blake3, template::GuestSystem};

pub(crate) use waifud_api::document::describe_vm as vm;

/// Describes the upstream of a template, or else its newest version; none if it was uploaded from a file and therefore has no URL.
pub(crate) fn template(template: &Template) -> Option<TemplateDocument> {
    let newest = template.versions.first()?;
    let is_fixed = template.upstream.is_none();
    // A template that the cluster builds has an upstream, but no URL.
    let url = if is_fixed { newest.url.clone()? } else { newest.url.clone().unwrap_or_default() };
    // What the template's name and the URL show is left out, like other defaults.
    let implied = GuestSystem::of_names(template.name.as_str(), &url);
    let GuestSystem { user, arch, least_cpu, firmware, os } = newest.system().without(&implied);
    Some(TemplateDocument {
        name: template.name.clone(),
        url: is_fixed.then_some(url),
        file: None,
        sha256: is_fixed.then_some(newest.sha256),
        sha512: None,
        upstream: template.upstream.clone(),
        sums: template.sums.clone(),
        // A new template with an upstream would not keep all versions.
        keep: template.keep.map(u32::from).or((!is_fixed).then_some(0)),
        manual_refresh: template.manual_refresh.then_some(true),
        user,
        arch,
        least_cpu,
        firmware,
        os,
    })
}

/// Describes an object. Its cloud-init documents must have been taken out, unless the user wants them.
pub(crate) fn object(row: &Row, Object { name, spec: ObjectSpec(mut spec), secrets, .. }: Object) -> ObjectDocument {
    for secret in secrets {
        spec.insert(secret.clone(), json!({ "env": variable(row, &name, &secret) }));
    }
    let mut fields: Vec<_> = row.fields().iter().filter_map(|field| spec.remove_entry(field)).collect();
    // Those of a newer node.
    fields.extend(spec);
    fields.extend(row.info.is_exclusive.then(|| ("exclusive".to_owned(), true.into())));
    ObjectDocument {
        kind: row.info.kind,
        name: super::plan::Object::of(row, &name).name,
        fields: OrderedFields(fields),
    }
}

/// `WAIFU_BACKUP_TARGET_NAS_PASSWORD`
pub(crate) fn variable(row: &Row, name: &str, secret: &str) -> String {
    let words = format!("WAIFU {} {secret}", super::plan::Object::of(row, name));
    words.to_ascii_uppercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
}

/// The name of a document's own file, without the extension. It is the same on every system, and no two have the same.
pub(crate) fn file_stem(document: &Document) -> String {
    let (kind, name) = match document {
        Document::Vm(vm) => ("vm", vm.name.to_string()),
        Document::Template(template) => ("template", template.name.to_string()),
        Document::Forward(document) => ("forward", document.forward.opening()),
        Document::Rule(rule) => ("rule", rule.rule().map(|rule| rule.to_string()).unwrap_or_default()),
        Document::Object(object) => (object.kind, object.name.clone()),
    };
    let is_plain =
        |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || ['-', '.'].contains(&letter);
    let lower = name.to_ascii_lowercase();
    let words = Vec::from_iter(lower.split(|letter| !is_plain(letter)).filter(|word| !word.is_empty()));
    let plain: String = words.join("_").chars().take(80).collect();
    match name.as_str() {
        "" => kind.to_owned(),
        _ if plain == name => format!("{kind}.{name}"),
        _ => format!("{kind}.{plain}.{}", Blake3::of(name.as_bytes()).short()),
    }
}

pub(crate) fn yaml(documents: &[Document]) -> Result<String, Failure> {
    let mut text = String::new();
    for document in documents {
        if !text.is_empty() {
            text.push_str("---\n");
        }
        let options = serde_saphyr::ser_options! { prefer_block_scalars: true, yaml_12: false };
        serde_saphyr::to_fmt_writer_with_options(&mut text, document, options).map_err(|e| fault(e.to_string()))?;
        if !text.ends_with('\n') {
            text.push('\n');
        }
    }
    Ok(text)
}

/// Lists by kind, because a TOML file has only one document.
#[derive(Debug, Default, Serialize)]
struct Lists<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    template: Vec<&'a TemplateDocument>,
    #[serde(flatten)]
    objects: BTreeMap<&'a str, Vec<&'a OrderedFields>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    vm: Vec<&'a VmDocument>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    forward: Vec<&'a ForwardDocument>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rule: Vec<&'a NetRuleSpec>,
}

pub(crate) fn toml(documents: &[Document]) -> Result<String, Failure> {
    let mut lists = Lists::default();
    for document in documents {
        match document {
            Document::Vm(vm) => lists.vm.push(vm),
            Document::Template(template) => lists.template.push(template),
            Document::Object(object) => lists.objects.entry(object.kind).or_default().push(&object.fields),
            Document::Forward(forward) => lists.forward.push(forward),
            Document::Rule(rule) => lists.rule.push(rule),
        }
    }
    toml::to_string_pretty(&lists).map_err(|e| fault(e.to_string()))
}

fn fault(error: String) -> Failure {
    Failure::Io { what: "the output", source: std::io::Error::other(error) }
}

#[cfg(test)]
mod tests;
