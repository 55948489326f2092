//! Describes VMs, templates, node labels, forwards and rules as documents for `apply`. Applying them to the same cluster changes nothing. Pure.
//!
//! Default values are left out. So are node and address, so that the documents can be applied to another cluster.

use crate::exit::Failure;
use serde::Serialize;
use waifud_api::{
    document::{Document, NodeDocument, TemplateDocument, VmDocument},
    firewall::NetRuleSpec,
    forward::ForwardCreate,
    node::Node,
    template::Template,
};
use waifud_model::template::GuestSystem;

pub(crate) use waifud_api::document::describe_vm as vm;

/// Describes the newest version of a template; none if it was uploaded from a file and therefore has no URL.
pub(crate) fn template(template: &Template) -> Option<TemplateDocument> {
    let newest = template.versions.first()?;
    let url = newest.url.clone()?;
    // What the template's name and the URL show is left out, like other defaults.
    let implied = GuestSystem::of_names(template.name.as_str(), &url);
    let GuestSystem { user, arch, least_cpu, firmware, os } = newest.system().without(&implied);
    Some(TemplateDocument {
        name: template.name.clone(),
        url: Some(url),
        file: None,
        sha256: Some(newest.sha256),
        sha512: None,
        user,
        arch,
        least_cpu,
        firmware,
        os,
    })
}

/// Describes a node: only its labels.
pub(crate) fn node(node: &Node) -> NodeDocument {
    NodeDocument { name: node.name.clone(), labels: Some(node.labels.clone()) }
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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node: Vec<&'a NodeDocument>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    vm: Vec<&'a VmDocument>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    forward: Vec<&'a ForwardCreate>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rule: Vec<&'a NetRuleSpec>,
}

pub(crate) fn toml(documents: &[Document]) -> Result<String, Failure> {
    let mut lists = Lists::default();
    for document in documents {
        match document {
            Document::Vm(vm) => lists.vm.push(vm),
            Document::Template(template) => lists.template.push(template),
            Document::Node(node) => lists.node.push(node),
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
