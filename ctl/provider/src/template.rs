//! The resource `waifud_template`: a name, and the image that the name should mean.
//!
//! Another image adds a version, and leaves the older ones to the VMs that use them. Images are compared by their checksums, so
//! another URL of the same image changes nothing.

use crate::{
    configured,
    protocol::Attribute,
    resource::{Job, Resource, Result, exists},
    schema::{self, BOOL, NUMBER, STRING},
    value::{Object, is_empty, is_known, object, text, unknown},
};
use serde_json::{Value, json};
use std::{num::NonZeroU32, path::PathBuf};
use waifuctl::managed::{self, Error, Image, Source};
use waifud_api::{
    exit::Exit,
    filter::{Filter, Term},
    problem::ProblemCode,
    template::{self, TemplateSettings, TemplateVersion, VersionUpdate},
};
use waifud_model::{checksum::Checksum, name::TemplateName, template::GuestSystem, vm::Phase};

const SOURCES: [&str; 4] = ["url", "file", "catalog", "upstream"];
const CHECKSUMS: [&str; 2] = ["sha256", "sha512"];

/// The only attribute that is reset. A lower `keep` deletes versions, and the cluster cannot forget what it knows about an image.
const RESET: &str = "manual_refresh";

pub(crate) struct Template;

impl Resource for Template {
    fn name(&self) -> &str {
        "template"
    }

    fn about(&self) -> &str {
        "A template. It needs one of `catalog`, `upstream`, `url` and `file`. Another image adds a version; destroying it \
         deletes all versions. Import it by its name."
    }

    fn attributes(&self) -> Vec<Attribute> {
        let own = [
            Attribute::field(
                "file",
                STRING,
                "An image file on this machine. Each plan reads it, unless a checksum is given.",
            ),
            Attribute::field(
                "catalog",
                STRING,
                "An entry of the catalog, such as `debian-13`. The cluster keeps it up to date.",
            ),
            Attribute::field("upstream", STRING, "The URL of an image that changes. The cluster keeps it up to date."),
            Attribute::field(
                "sums",
                STRING,
                "The URL of a file with the checksum of `upstream`, such as `SHA512SUMS`.",
            ),
            Attribute::field(
                "keep",
                NUMBER,
                "Unused versions that are older than the newest this many are deleted; 0 keeps all. It stays if it is removed.",
            ),
            Attribute::field(RESET, BOOL, "Whether it is only refreshed on request."),
            configured::attribute(),
            Attribute::result("id", STRING, "Its name."),
            Attribute::result("version", STRING, "The version with this image, as in `debian-13@9f3c21`."),
        ];
        schema::of_document("template", own.into(), &[])
    }

    fn validate(&self, config: &Object) -> Result<()> {
        let count = |names: &[&str]| names.iter().filter(|name| !is_empty(&config[**name])).count();
        if config.values().all(is_known) {
            name(config)?;
            system(config)?;
            checksum(config)?;
            if count(&SOURCES) != 1 {
                return Err(Error::usage("give one of catalog, upstream, url and file"));
            }
            if count(&CHECKSUMS) > 1 {
                return Err(Error::usage("give either sha256 or sha512"));
            }
            if count(&["url"]) > count(&CHECKSUMS) {
                return Err(Error::usage("url: sha256 or sha512 is missing; it is needed to verify the image"));
            }
            if count(&["catalog", "upstream"]) > 0 && count(&CHECKSUMS) > 0 {
                return Err(Error::usage(
                    "the image of a catalog entry or an upstream changes, so it cannot have a checksum",
                ));
            }
            if count(&["sums"]) > count(&["upstream"]) {
                return Err(Error::usage("sums: it needs upstream"));
            }
            if text(config, "upstream").starts_with("catalog:") {
                return Err(Error::usage("upstream: write a URL, or give the name of the entry as catalog"));
            }
            keep(config)?;
        }
        Ok(())
    }

    async fn read(&self, job: &Job, state: &Object) -> Result<Option<Object>> {
        Ok(find(job, &name(state)?).await?.and_then(|template| observed(&template, state)))
    }

    async fn import(&self, job: &Job, id: &str) -> Result<Object> {
        let template = job.value(job.client().template(&id.parse().map_err(Error::usage)?).await?);
        observed(&template, &Object::new()).ok_or_else(|| Error::usage(format!("template {id} has no version")))
    }

    async fn plan(&self, _: &Job, prior: Option<&Object>, config: &Object) -> Result<Object> {
        let (given, mut config) = (config, config.clone());
        if config[RESET].is_null() && prior.is_some_and(|prior| configured::recorded(prior).contains(RESET)) {
            config[RESET] = json!(false);
        }
        let file = PathBuf::from(text(&config, "file"));
        if !text(&config, "file").is_empty() && config["sha256"].is_null() && is_empty(&config["sha512"]) {
            let sum =
                tokio::task::spawn_blocking(move || managed::checksum_of(&file)).await.map_err(Error::usage)??;
            config["sha256"] = json!(sum.sha256());
        }
        Ok(configured::record(planned(prior, &config)?, prior, given, |name| name == RESET))
    }

    async fn apply(&self, job: &Job, prior: Option<&Object>, planned: &Object, config: &Object) -> Result<Object> {
        let name = name(config)?;
        let present = find(job, &name).await?;
        if prior.is_none() && present.is_some() {
            return Err(exists(&format!("template {name}"), name.as_str()));
        }
        let (system, checksum) = (system(config)?, checksum(planned)?);
        let mut versions = present.iter().flat_map(|template| &template.versions);
        let is_new = !is_known(&planned["version"]);
        let version = match versions.find(|version| checksum.is_some_and(|checksum| version.has(checksum))) {
            Some(version) => {
                let update =
                    VersionUpdate { version: Some(version.version.into()), newest: is_new, ..Default::default() };
                job.value(job.client().update_version(&name, &update.with_system(system)).await?)
            }
            None => {
                let source = match SOURCES.map(|name| text(config, name)) {
                    ["", "", "", url] => {
                        let sums = Some(text(config, "sums").to_owned()).filter(|sums| !sums.is_empty());
                        Source::Url { url: url.to_owned(), sums }
                    }
                    ["", "", entry, _] => Source::Catalog(entry.parse().map_err(Error::usage)?),
                    ["", file, ..] => Source::File(file.into()),
                    [url, ..] => Source::Url { url: url.to_owned(), sums: None },
                };
                let added = job.add_image(&name, Image { source, checksum, system });
                job.unless_stopped(&format!("template {name}"), added).await?
            }
        };
        version.warnings.iter().for_each(|warning| job.warn(format!("template {name}: {warning}")));
        let mut state = state(&version);
        match configure(job, &name, planned).await {
            Ok(template) => state.extend(settings(&template)),
            Err(error) => job.warn(format!("template {name} may lack some of its settings; apply again\n{error}")),
        }
        Ok(state)
    }

    async fn delete(&self, job: &Job, prior: &Object) -> Result<()> {
        let name = name(prior)?;
        let Err(error) = job.client().delete_template(&name.clone().into()).await.map_err(Error::from) else {
            return Ok(());
        };
        if error.code == Some(ProblemCode::InUse) {
            // A dead node must not hold up the rest of a `destroy`.
            let users = job.value(job.client().vms(&Filter::default().and(Term::Template(name.clone()))).await?);
            if !users.is_empty() && users.iter().all(|vm| vm.phase == Phase::Deleting) {
                job.warn(format!(
                    "template {name} stays, because the nodes of its VMs have not deleted them yet\n\
                     When they are gone: waifuctl template delete {name}"
                ));
                return Ok(());
            }
        }
        if error.exit == Exit::NotFound { Ok(()) } else { Err(error) }
    }
}

fn planned(prior: Option<&Object>, config: &Object) -> Result<Object> {
    let is_set = |name: &str| !config[name].is_null();
    let mut planned: Object = config.keys().map(|name| (name.clone(), unknown())).collect();
    planned["id"] = config["name"].clone();
    SOURCES.into_iter().for_each(|name| planned[name] = json!(""));
    planned.extend(config.clone().into_iter().filter(|(name, _)| is_set(name)));
    let Some(prior) = prior else { return Ok(planned) };
    for (name, what) in [("name", "its name"), ("catalog", "whether it follows an entry of the catalog, and which")] {
        if is_known(&config[name]) && text(config, name) != text(prior, name) {
            return Err(Error::usage(format!(
                "template {}: {what} cannot change\nAdd a resource with another name, and remove this one when no VM uses it.",
                text(prior, "name")
            )));
        }
    }
    if !is_set(RESET) {
        planned[RESET] = prior[RESET].clone();
    }
    let is_stored = |sum: Checksum| CHECKSUMS.iter().any(|name| text(prior, name).parse().ok() == Some(sum));
    let is_decided = SOURCES.iter().chain(&CHECKSUMS).all(|name| is_known(&config[*name]));
    let follows_another =
        ["upstream", "sums"].iter().any(|name| !is_empty(&config[*name]) && config[*name] != prior[*name]);
    if !is_decided || follows_another || !checksum(config)?.is_none_or(is_stored) {
        return Ok(planned);
    }
    let is_of_image = |name: &str| SOURCES.contains(&name) || CHECKSUMS.contains(&name);
    let kept = prior.iter().filter(|(name, value)| !is_set(name) || (is_of_image(name) && !value.is_null()));
    planned.extend(kept.map(|(name, value)| (name.clone(), value.clone())));
    Ok(planned)
}

/// The state of a template, with the version of the prior state while that exists.
fn observed(template: &template::Template, prior: &Object) -> Option<Object> {
    let catalog = template.upstream.as_deref().and_then(|upstream| upstream.strip_prefix("catalog:"));
    let is_prior = |version: &&TemplateVersion| selector(version) == text(prior, "version");
    // A template that is configured by its checksum stays with its version, also if someone has given it an upstream.
    let upstream = template.upstream.as_deref().filter(|_| prior.is_empty() || !text(prior, "upstream").is_empty());
    let same = template.versions.iter().find(is_prior).filter(|_| catalog.or(upstream).is_none());
    let mut state = state(same.or(template.versions.first())?);
    state.extend(settings(template));
    if let Some(entry) = catalog {
        state.extend(object(json!({ "catalog": entry, "url": "" })));
    } else if let Some(url) = upstream {
        state.extend(object(
            json!({ "upstream": url, "sums": template.sums.as_deref().unwrap_or_default(), "url": "" }),
        ));
    } else if same.is_some() {
        for name in ["url", "file", "catalog"].into_iter().chain(CHECKSUMS) {
            state[name] = prior[name].clone();
        }
    }
    Some(state)
}

fn selector(version: &TemplateVersion) -> String {
    format!("{}@{}", version.template, version.version.short())
}

fn state(version: &TemplateVersion) -> Object {
    let mut state = object(json!(version.system()));
    state.extend(object(json!({
        "id": version.template, "name": version.template, "version": selector(version),
        "url": version.url, "sha256": version.sha256, "sha512": version.sha512,
    })));
    let value =
        |of: &Attribute| state.get(&of.name).filter(|value| !value.is_null()).cloned().unwrap_or_else(|| of.empty());
    Template.attributes().iter().map(|of| (of.name.clone(), value(of))).collect()
}

fn settings(template: &template::Template) -> Object {
    object(json!({ "keep": template.keep.map_or(0, NonZeroU32::get), RESET: template.manual_refresh }))
}

/// Gives a template the settings that the plan knows. It comes after a new version, which may change `keep`.
async fn configure(job: &Job, name: &TemplateName, planned: &Object) -> Result<template::Template> {
    let now = job.value(job.client().template(name).await?);
    let keep = keep(planned)?.map_or(now.keep, NonZeroU32::new);
    let manual_refresh = planned[RESET].as_bool().unwrap_or(now.manual_refresh);
    if (keep, manual_refresh) == (now.keep, now.manual_refresh) {
        return Ok(now);
    }
    Ok(job.value(job.client().configure_template(name, &TemplateSettings { keep, manual_refresh }).await?))
}

fn keep(values: &Object) -> Result<Option<u32>> {
    let known = Some(values["keep"].clone()).filter(is_known).unwrap_or_default();
    serde_json::from_value(known).map_err(|why| Error::usage(format!("keep: {why}")))
}

async fn find(job: &Job, name: &TemplateName) -> Result<Option<template::Template>> {
    Ok(job.value(job.client().templates().await?).into_iter().find(|template| template.name == *name))
}

fn name(values: &Object) -> Result<TemplateName> {
    text(values, "name").parse().map_err(|why| Error::usage(format!("name: {why}")))
}

fn checksum(values: &Object) -> Result<Option<Checksum>> {
    let given = CHECKSUMS.into_iter().find(|name| !text(values, name).is_empty());
    given.map(|name| text(values, name).parse().map_err(|why| Error::usage(format!("{name}: {why}")))).transpose()
}

fn system(config: &Object) -> Result<GuestSystem> {
    let given: Value = config.clone().into_iter().filter(|(_, value)| !is_empty(value)).collect();
    serde_json::from_value(given).map_err(Error::usage)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vm::tests::config;

    fn plan(values: Value) -> (Object, Result<Object>) {
        let mut prior: Object = Template.attributes().into_iter().map(|of| (of.name.clone(), of.empty())).collect();
        prior.extend(object(json!({ "id": "a", "name": "a", "sha256": "ab".repeat(32), "version": "9f3c21" })));
        let planned = planned(Some(&prior), &config(&Template, values));
        (prior, planned)
    }

    #[test]
    fn only_another_checksum_adds_a_version() {
        let (prior, same) = plan(json!({ "name": "a", "url": "https://mirror/a", "sha256": "AB".repeat(32) }));
        assert_eq!(same.unwrap(), prior);
        let user = plan(json!({ "name": "a", "file": "a", "sha256": "ab".repeat(32), "user": "root" })).1.unwrap();
        assert_eq!((text(&user, "version"), text(&user, "user")), ("9f3c21", "root"));
        for sum in [json!("cd".repeat(32)), unknown()] {
            assert_eq!(plan(json!({ "name": "a", "file": "a", "sha256": sum })).1.unwrap()["version"], unknown());
        }
    }

    #[test]
    fn another_name_or_catalog_entry_is_an_error() {
        assert!(plan(json!({ "name": "b", "file": "a", "sha256": "ab".repeat(32) })).1.is_err());
        assert!(plan(json!({ "name": "a", "catalog": "debian-13" })).1.is_err());
    }
}
