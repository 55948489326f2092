//! Templates: their versions, the nodes that have the images, and the lookup of a version by selector.

use crate::{
    error::{ControlError, Missing},
    ports::Observed,
    templates::catalog::public_url::public_url,
};
use std::collections::BTreeMap;
use waifud_api::{
    template as wire,
    template::{TemplateSelector, VersionPrefix},
    vm::TemplateRef,
};
use waifud_common::nearest::nearest;
use waifud_consensus::{
    Handle,
    state::{ReadError, View},
};
use waifud_model::{
    digest::Blake3,
    ids::NodeId,
    name::{NodeName, TemplateName},
    scope::Scope,
    template::{GuestSystem, Source, TemplateSettings, TemplateVersion},
};

/// Template versions, each with the number of VMs created from it, and the node names needed to show them.
struct Context {
    nodes: BTreeMap<NodeId, NodeName>,
    versions: Vec<(TemplateVersion, u32)>,
    settings: BTreeMap<TemplateName, TemplateSettings>,
}

impl Context {
    fn read(view: &View<'_>, versions: Vec<TemplateVersion>) -> Result<Self, ReadError> {
        let counted = versions.into_iter().map(|version| {
            let vms = view.vms_from(&version.template, Some(version.version))?;
            Ok((version, vms))
        });
        let versions = counted.collect::<Result<_, ReadError>>()?;
        let settings = view.all_template_settings()?.into_iter().map(|of| (of.template.clone(), of)).collect();
        Ok(Self { settings, nodes: view.nodes()?.into_iter().map(|node| (node.id, node.name)).collect(), versions })
    }

    fn template(&self, name: TemplateName, versions: Vec<wire::TemplateVersion>) -> wire::Template {
        let settings = self.settings.get(&name).cloned().unwrap_or_else(|| TemplateSettings::default_of(name.clone()));
        let newest = self.versions.iter().map(|(version, _)| version).find(|version| version.template == name);
        let recipe = newest.filter(|newest| newest.source == Source::Built).map(|_| format!("catalog:{name}"));
        let upstream = settings.follows.as_ref().map(|follows| follows.upstream.to_string()).or(recipe);
        let sums = settings.follows.filter(|follows| follows.upstream.entry.is_none());
        let sums = sums.and_then(|follows| follows.upstream.location.sums);
        wire::Template { name, versions, upstream, sums, keep: settings.keep, manual_refresh: !settings.auto_refresh }
    }

    fn all(&self, observed: &Observed) -> impl Iterator<Item = wire::TemplateVersion> {
        self.versions.iter().map(|(version, vms)| self.show(version, *vms, observed))
    }

    fn show(&self, version: &TemplateVersion, vms: u32, observed: &Observed) -> wire::TemplateVersion {
        let holds = |id: &NodeId| observed.seen(*id).is_some_and(|seen| seen.images.contains(&version.image()));
        let mut nodes: Vec<NodeName> =
            self.nodes.iter().filter(|(id, _)| holds(id)).map(|(_, name)| name.clone()).collect();
        nodes.sort();
        let GuestSystem { user, arch, least_cpu, firmware, os } = version.guest();
        wire::TemplateVersion {
            template: version.template.clone(),
            version: version.version,
            sha256: version.sha256,
            sha512: version.sha512,
            size: version.size,
            virtual_size: version.virtual_size,
            format: version.format,
            url: match &version.source {
                Source::Upload | Source::Built => None,
                Source::Url(url) => Some(public_url(url)),
            },
            nodes,
            vms,
            added_at: version.added_at.into(),
            warnings: Vec::new(),
            user,
            arch,
            least_cpu,
            firmware,
            os,
            reserved_until: version.reserved_until.map(Into::into),
            only_for: version.only_for.clone(),
        }
    }
}

/// Leaves out the versions that do not exist for this scope.
fn visible(mut versions: Vec<TemplateVersion>, scope: &Scope) -> Vec<TemplateVersion> {
    versions.retain(|version| version.is_visible_to(scope));
    versions
}

/// All templates, by name.
pub async fn list(consensus: &Handle, observed: &Observed, scope: Scope) -> Result<Vec<wire::Template>, ControlError> {
    let context = consensus.read(move |view| Context::read(view, visible(view.templates()?, &scope))).await?;
    let mut shown: Vec<wire::Template> = Vec::new();
    for version in context.all(observed) {
        match shown.last_mut() {
            Some(template) if template.name == version.template => template.versions.push(version),
            _ => shown.push(context.template(version.template.clone(), vec![version])),
        }
    }
    Ok(shown)
}

pub async fn one(
    consensus: &Handle,
    observed: &Observed,
    scope: Scope,
    name: TemplateName,
) -> Result<(wire::Template, Vec<TemplateVersion>), ControlError> {
    let wanted = name.clone();
    let found = consensus
        .read(move |view| {
            let versions = visible(view.template_versions(&wanted)?, &scope);
            if versions.is_empty() {
                missing(view, &scope, &wanted).map(Err)
            } else {
                Context::read(view, versions).map(Ok)
            }
        })
        .await?;
    let context = found.map_err(ControlError::Missing)?;
    let versions: Vec<_> = context.versions.iter().map(|(version, _)| version.clone()).collect();

    Ok((context.template(name, context.all(observed).collect()), versions))
}

/// One version that was just added or changed.
pub async fn version(
    consensus: &Handle,
    observed: &Observed,
    version: &TemplateVersion,
) -> Result<wire::TemplateVersion, ControlError> {
    let added = vec![version.clone()];
    let context = consensus.read(move |view| Context::read(view, added)).await?;
    context.all(observed).next().ok_or(ControlError::Internal("a template version was counted and is gone"))
}

/// The digest by which nodes know the image of a version.
pub async fn stored_image(
    consensus: &Handle,
    TemplateRef { name, version }: TemplateRef,
) -> Result<Blake3, ControlError> {
    Ok(consensus
        .read(move |view| view.template_version(&name, version))
        .await?
        .map_or(version, |record| record.image()))
}

pub fn resolve(
    view: &View<'_>,
    scope: &Scope,
    selector: &TemplateSelector,
) -> Result<Result<TemplateVersion, ControlError>, ReadError> {
    let versions = visible(view.template_versions(&selector.name)?, scope);
    if versions.is_empty() {
        return Ok(Err(ControlError::Missing(missing(view, scope, &selector.name)?)));
    }
    Ok(match &selector.version {
        None => versions.into_iter().next().ok_or(ControlError::Internal("a template without versions")),
        Some(prefix) => pick(&selector.name, versions, prefix),
    })
}

fn pick(
    template: &TemplateName,
    versions: Vec<TemplateVersion>,
    prefix: &VersionPrefix,
) -> Result<TemplateVersion, ControlError> {
    let mut fitting: Vec<TemplateVersion> = versions.into_iter().filter(|v| prefix.matches(v.version)).collect();
    match (fitting.len(), fitting.pop()) {
        (1, Some(version)) => Ok(version),
        (0, _) | (_, None) => {
            Err(ControlError::Missing(Missing::Version { template: template.clone(), prefix: prefix.to_string() }))
        }
        (count, _) => Err(ControlError::Ambiguous { template: template.clone(), prefix: prefix.to_string(), count }),
    }
}

fn missing(view: &View<'_>, scope: &Scope, name: &TemplateName) -> Result<Missing, ReadError> {
    let all = visible(view.templates()?, scope);
    let similar = nearest(name.as_str(), all.into_iter().map(|version| version.template));
    Ok(Missing::Template { name: name.clone(), similar })
}
