//! Where alerts go, and the heartbeat. Both are in one record.

use super::{Found, Job, Result, Served, needed, wrong};
use crate::{app::App, auth::roles::Access, ops::backup::settings::notify_after, view};
use waifud_api::{
    backup::{MailSettings, NotifySettings},
    object::{Alerts, Heartbeat},
};
use waifud_model::{backup::BackupCommand, command::Command, scope::Scope};

impl Served for Alerts {
    const READS: Access = Access::ADMIN;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let notify = app.consensus.read(|view| view.notify()).await?;
        if !notify.reaches_anyone() && notify.name.is_none() {
            return Ok(Vec::new());
        }
        let (hosts, mail) = (view::backup::notify(notify.clone()), notify.mail.as_ref());
        let found = Found::new(Self {
            mail_server: mail.map(|mail| mail.server.clone()),
            mail_to: mail.map(|mail| mail.to.clone()),
            mail_from: mail.filter(|mail| mail.from != mail.to).map(|mail| mail.from.clone()),
            name: notify.name,
            webhook: notify.webhook,
            ntfy: notify.ntfy,
        });
        let found = found.with("webhook", hosts.webhook).with("ntfy", hosts.ntfy);
        Ok(vec![found.with("mail_server", hosts.mail.map(|mail| mail.server))])
    }

    async fn complete(mut self, _: &Job<'_>, old: Option<&Self>) -> Result<Self> {
        // The addresses go with their server.
        if self.mail_server.is_none() && old.is_some_and(|old| old.mail_to == self.mail_to) {
            (self.mail_to, self.mail_from) = (None, None);
        }
        self.mail_from.take_if(|from| Some(&*from) == self.mail_to.as_ref());
        Ok(self)
    }

    async fn put(&self, job: &mut Job<'_>, _: Option<&Self>) -> Result<()> {
        let mail = match &self.mail_server {
            Some(server) => {
                let to = needed("mail_to", self.mail_to.as_ref())?;
                MailSettings { server: server.clone(), from: self.mail_from.clone().unwrap_or_else(|| to.clone()), to }
            }
            None if self.mail_to.is_none() && self.mail_from.is_none() => MailSettings::default(),
            None => return Err(wrong("mail_server", "a mail needs it")),
        };
        let [name, webhook, ntfy] =
            [&self.name, &self.webhook, &self.ntfy].map(|text| Some(text.clone().unwrap_or_default()));
        set(job, NotifySettings { name, webhook, ntfy, mail: Some(mail), heartbeat: None }).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        job.losses.push("the cluster sends no more alerts".to_owned());
        Self::default().put(job, None).await
    }
}

impl Served for Heartbeat {
    const READS: Access = Access::ADMIN;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let notify = app.consensus.read(|view| view.notify()).await?;
        let host = view::backup::notify(notify.clone()).heartbeat;
        Ok(Vec::from_iter(notify.heartbeat.map(|url| Found::new(Self { url: Some(url) }).with("url", host))))
    }

    async fn put(&self, job: &mut Job<'_>, _: Option<&Self>) -> Result<()> {
        set(job, NotifySettings { heartbeat: Some(self.url.clone().unwrap_or_default()), ..Default::default() }).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        Self::default().put(job, None).await
    }
}

async fn set(job: &mut Job<'_>, request: NotifySettings) -> Result<()> {
    let notify = notify_after(job.app, job.app.consensus.read(|view| view.notify()).await?, request)?;
    job.propose(Command::Backup(BackupCommand::SetNotify(Box::new(notify)))).await
}
