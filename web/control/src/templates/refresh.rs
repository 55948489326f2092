//! Adds a template version if its upstream publishes another file than last time. Otherwise nothing enters the log.

use super::{
    add, catalog, claim, locate,
    versions::{self, NewImage},
};
use crate::{
    Control,
    error::ControlError,
    propose::{Author, Done},
    view,
};
use waifud_api::{
    doctor::{Check, Finding},
    template as wire,
    template::Refreshed,
};
use waifud_model::{
    name::TemplateName,
    reject::Reject,
    template::{DownloadJob, Followed, GuestSystem, RemoteFile, Upstream},
};

pub async fn run(control: &Control, author: &Author, template: TemplateName) -> Result<Done<Refreshed>, ControlError> {
    versions::check_cluster(control).await?;
    let (name, scope) = (template.clone(), author.scope.clone());
    let (before, settings) = control
        .consensus
        .read(move |view| {
            Ok((view::resolve_template(view, &scope, &name.clone().into())?, view.template_settings(&name)?))
        })
        .await?;
    let before = before?;
    let last = settings.follows.ok_or_else(|| ControlError::rejected(Reject::NoUpstream(template.clone())))?;
    let done = match add_changed(control, author, &template, last).await? {
        Some(done) => done,
        None => Done::unchanged(
            &control.consensus,
            view::template_version(&control.consensus, &control.observed(), &before).await?,
        ),
    };
    control.upstreams.failures.lock().remove(&template);
    Ok(done.map(|newest| Refreshed { changed: newest.version != before.version, newest }))
}

/// The doctor's findings about this node's catalog file and its refreshes.
pub async fn findings(control: &Control) -> Vec<Finding> {
    let mut found = Vec::new();
    if control.upstreams.catalog.is_some()
        && let Err(error) = catalog::entries(control).await
    {
        let means = "this node cannot add or refresh templates from the catalog";
        found.push(Finding::warning(
            Check::Templates,
            error.to_string(),
            means,
            "correct the file; it needs no restart",
        ));
    }
    found.extend(control.upstreams.failures.lock().iter().map(|(name, why)| {
        let remedy = format!("waifuctl template refresh {name}, or waifuctl template set {name} --auto-refresh no");
        Finding::warning(
            Check::Templates,
            format!("could not refresh {name}: {why}"),
            "new VMs may get an outdated image",
            remedy,
        )
    }));
    found
}

async fn add_changed(
    control: &Control,
    author: &Author,
    template: &TemplateName,
    last: Followed,
) -> Result<Option<Done<wire::TemplateVersion>>, ControlError> {
    let upstream = updated(control, last.upstream.clone()).await?;
    let touched =
        control.upstreams.touched.lock().get(template).filter(|touched| touched.sha256 == last.sha256).cloned();
    let Some(file) = locate::changed(control, &upstream.location, touched.as_ref().or(Some(&last))).await? else {
        return Ok(None);
    };
    let job = DownloadJob {
        template: template.clone(),
        file,
        lacks_secret: false,
        upstream: Some(upstream.clone()),
        is_refresh: true,
        system: GuestSystem::default(),
    };
    if job.file.checksum.is_some() {
        return add::run_located(control, author, job, &upstream.location).await.map(Some);
    }
    // Only the content shows whether this file is new, and a claim would enter the log.
    let job = &job;
    let record = |new: NewImage| async move {
        if new.image.sha256 == last.sha256 {
            control.images.release(new.image.image).await;
            let RemoteFile { url, validator, .. } = job.file.clone();
            control.upstreams.touched.lock().insert(template.clone(), Followed { upstream, url, validator, ..last });
            return Ok(None);
        }
        let done =
            claim::publish(control, author, job, None, versions::describe(control, template.clone(), new).await?)
                .await?;
        let shown = versions::show(control, &done.value).await?;
        Ok(Some(done.map(|_| shown)))
    };
    claim::unclaimed(control, author, job, record).await
}

/// The upstream with the present location of its catalog entry.
async fn updated(control: &Control, upstream: Upstream) -> Result<Upstream, ControlError> {
    let Some((name, arch)) = &upstream.entry else { return Ok(upstream) };
    match catalog::find(control, name, Some(*arch)).await {
        Ok((_, catalog::FILE)) | Err(ControlError::Missing(_)) => Ok(upstream),
        Ok((entry, _)) => Ok(Upstream { location: entry.location, ..upstream }),
        Err(error) => Err(error),
    }
}
