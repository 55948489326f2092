//! The cloud-init documents that all guests get.

use super::{Found, Job, Result, Served};
use crate::{app::App, auth::roles::Access, ops::cloud_init_set::defaults_command, view};
use waifud_api::{cloud_init::CloudDefaults, object::CloudInitSpec};
use waifud_model::scope::Scope;

impl Served for CloudInitSpec {
    const READS: Access = Access::OPERATOR;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let defaults = view::cloud_defaults(app.consensus.read(|view| view.cloud_defaults()).await?);
        let exists = defaults != CloudDefaults::default();
        let CloudDefaults { user_data, vendor_data } = defaults;
        Ok(Vec::from_iter(exists.then(|| Found::new(Self { user_data, vendor_data }))))
    }

    async fn put(&self, job: &mut Job<'_>, _: Option<&Self>) -> Result<()> {
        let Self { user_data, vendor_data } = self.clone();
        let (command, warnings) = defaults_command(CloudDefaults { user_data, vendor_data }, None)?;
        job.notes.extend(warnings);
        job.propose(command).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        Self::default().put(job, None).await
    }
}
