//! The cluster's own entries of the catalog.

use super::{Found, Job, Result, Served, needed};
use crate::{app::App, auth::roles::Access};
use waifud_api::object::CatalogSpec;
use waifud_control::templates::{catalog::own_arch, change::entry};
use waifud_model::{
    command::Command,
    scope::Scope,
    template::{CatalogEntry, GuestSystem, Location, TemplateCommand},
};

impl Served for CatalogSpec {
    const READS: Access = Access::ANYONE;
    const WRITES: Access = Access::OPERATOR;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        Ok(app.consensus.read(|view| view.catalog()).await?.into_iter().map(|entry| Found::new(spec(entry))).collect())
    }

    async fn identify(self, job: &Job<'_>) -> Result<Self> {
        let guessed = GuestSystem::of_names(self.name.as_str(), self.url.as_deref().unwrap_or_default());
        Ok(Self { arch: Some(self.arch.or(guessed.arch).unwrap_or(own_arch(job.app).await?)), ..self })
    }

    async fn complete(mut self, _: &Job<'_>, old: Option<&Self>) -> Result<Self> {
        // One way to check the image takes the place of the other.
        if let Some(old) = old.filter(|_| self.sums.is_some() && self.sha256.is_some()) {
            self.sums.take_if(|_| old.sums.is_some());
            self.sha256.take_if(|_| old.sha256.is_some());
        }
        record(&self).map(spec)
    }

    async fn put(&self, job: &mut Job<'_>, _: Option<&Self>) -> Result<()> {
        job.propose(Command::Template(TemplateCommand::SetCatalogEntry(Box::new(record(self)?)))).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        // The command takes the entries of both instruction sets.
        let all = job.app.consensus.read(|view| view.catalog()).await?;
        let other = all.into_iter().find(|other| other.name == self.name && Some(other.arch) != self.arch);
        job.propose(Command::Template(TemplateCommand::DeleteCatalogEntry(self.name.clone()))).await?;
        match other {
            Some(other) => spec(other).put(job, None).await,
            None => Ok(()),
        }
    }
}

fn spec(CatalogEntry { name, arch, title, location, system, .. }: CatalogEntry) -> CatalogSpec {
    let (Location { url, sums, sha256 }, GuestSystem { user, least_cpu, firmware, os, .. }) = (location, system);
    CatalogSpec {
        name,
        title: Some(title),
        url: Some(url),
        sums,
        sha256,
        user,
        arch: Some(arch),
        least_cpu,
        firmware,
        os,
    }
}

fn record(spec: &CatalogSpec) -> Result<CatalogEntry> {
    let location = Location { url: needed("url", spec.url.as_ref())?, sums: spec.sums.clone(), sha256: spec.sha256 };
    Ok(entry(spec.name.clone(), needed("arch", spec.arch.as_ref())?, spec.title.clone(), location, spec.system())?)
}
