//! Backup targets.

use super::{Found, Job, Result, Served, needed};
use crate::{
    app::App,
    auth::roles::Access,
    ops::backup::settings::{self, DEFAULT_RATE, WantedTarget},
    view,
};
use waifud_api::{document::Size, object::BackupTargetSpec};
use waifud_model::{
    backup::{self, Target},
    scope::Scope,
    size::ByteSize,
};

impl Served for BackupTargetSpec {
    const READS: Access = Access::ADMIN;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let read = app.consensus.read(|view| Ok((view.backup_targets()?, view::backup::targets(view)?)));
        let (targets, shown) = read.await?;
        let found =
            |(Target { name, access, rate, read_only, .. }, shown): (Target, waifud_api::backup::BackupTarget)| {
                let backup::Access { location, password, user, secret, region, ca } = access;
                let (location, password, read_only) = (Some(location), Some(password), Some(read_only));
                let rate = Some(Size(rate.unwrap_or(ByteSize::ZERO)));
                Found::new(Self { name, location, password, user, secret, region, ca, rate, read_only })
                    .with("backups", Some(shown.backups))
                    .with("recovery_sheet", (!shown.sheet_confirmed).then_some("not confirmed"))
                    .with("problem", shown.problem)
            };
        Ok(targets.into_iter().zip(shown).map(found).collect())
    }

    /// The password never leaves the nodes.
    fn keeps(&self, secret: &str, old: &Self) -> bool {
        secret == "password" || self.location == old.location
    }

    async fn complete(self, _: &Job<'_>, old: Option<&Self>) -> Result<Self> {
        if old.is_some() {
            needed("password", self.password.as_ref())?;
        }
        Ok(Self { rate: self.rate.or(Some(Size(DEFAULT_RATE))), ..self })
    }

    async fn put(&self, job: &mut Job<'_>, old: Option<&Self>) -> Result<()> {
        let Self { name, location, password, user, secret, region, ca, rate, read_only } = self.clone();
        let (location, password) = (needed("location", location.as_ref())?, password.unwrap_or_default());
        let access = backup::Access { location, password, user, secret, region, ca };
        if old.is_none() {
            let why = if access.password.is_empty() { "it gets a random password, so " } else { "" };
            job.notes
                .push(format!("{why}keep its recovery sheet outside the cluster: waifuctl backup target sheet {name}"));
        }
        let read_only = read_only.unwrap_or(false);
        if read_only && old.is_some_and(|old| old.read_only != Some(true)) {
            job.losses.push(format!("no more backups go to {name}"));
        }
        let wanted = WantedTarget { name, access, rate: rate.map(|rate| rate.0), read_only, must_exist: read_only };
        let author = (!job.dry_run).then(|| job.author("set"));
        let warning = job.done(settings::put_target(job.app, author.as_ref(), wanted).await?);
        job.notes.extend(warning);
        Ok(())
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        let name = &self.name;
        job.losses.push(format!("the schedules into {name} end, and only its recovery sheet opens its backups"));
        if !job.dry_run {
            let (done, warning) = settings::remove_target(job.app, &job.author("remove"), name.clone()).await?;
            job.done(done);
            job.notes.extend(warning);
        }
        Ok(())
    }
}
