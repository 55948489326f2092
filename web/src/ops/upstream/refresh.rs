//! Adds a template version if its upstream publishes another file than last time. Otherwise nothing enters the log.

use super::{add, claim, locate};
use crate::{
    app::App,
    catalog,
    ops::{
        Author, Done,
        template_add::{self, NewImage},
    },
    problem::Failure,
    view,
};
use waifud_api::{
    doctor::{Check, Finding},
    template::{self as wire, Refreshed},
};
use waifud_common::mutex::lock;
use waifud_model::{
    name::TemplateName,
    reject::Reject,
    template::{DownloadJob, Followed, GuestSystem, RemoteFile, Upstream},
};

pub(crate) async fn run(app: &App, author: &Author, template: TemplateName) -> Result<Done<Refreshed>, Failure> {
    template_add::check_cluster(app, &GuestSystem::default()).await?;
    let name = template.clone();
    let (before, settings) = app
        .consensus
        .read(move |view| Ok((view::resolve_template(view, &name.clone().into())?, view.template_settings(&name)?)))
        .await?;
    let before = before?;
    let last = settings.follows.ok_or_else(|| Failure::rejected(Reject::NoUpstream(template.clone())))?;
    let done = match add_changed(app, author, &template, last).await? {
        Some(done) => done,
        None => {
            Done::unchanged(&app.consensus, view::template_version(&app.consensus, &app.observed(), &before).await?)
        }
    };
    lock(&app.upstreams.failures).remove(&template);
    Ok(done.map(|newest| Refreshed { changed: newest.version != before.version, newest }))
}

/// The doctor's findings about this node's catalog file and its refreshes.
pub(crate) async fn findings(app: &App) -> Vec<Finding> {
    let mut found = Vec::new();
    if app.upstreams.catalog.is_some()
        && let Err(failure) = catalog::entries(app).await
    {
        let means = "this node cannot add or refresh templates from the catalog";
        found.push(Finding::warning(
            Check::Other,
            failure.problem().detail,
            means,
            "correct the file; it needs no restart",
        ));
    }
    found.extend(lock(&app.upstreams.failures).iter().map(|(name, why)| {
        let remedy = format!("waifuctl template refresh {name}, or waifuctl template set {name} --auto-refresh no");
        Finding::warning(
            Check::Other,
            format!("could not refresh {name}: {why}"),
            "new VMs may get an outdated image",
            remedy,
        )
    }));
    found.into_iter().map(|finding| finding.about("templates")).collect()
}

async fn add_changed(
    app: &App,
    author: &Author,
    template: &TemplateName,
    last: Followed,
) -> Result<Option<Done<wire::TemplateVersion>>, Failure> {
    let upstream = updated(app, last.upstream.clone()).await?;
    let touched = lock(&app.upstreams.touched).get(template).filter(|touched| touched.sha256 == last.sha256).cloned();
    let Some(file) = locate::changed(app, &upstream.location, touched.as_ref().or(Some(&last))).await? else {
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
        return add::run_located(app, author, job, &upstream.location).await.map(Some);
    }
    // Only the content shows whether this file is new, and a claim would enter the log.
    let job = &job;
    let record = |new: NewImage| async move {
        if new.image.sha256 == last.sha256 {
            app.images.release(new.image.image).await;
            let RemoteFile { url, validator, .. } = job.file.clone();
            lock(&app.upstreams.touched).insert(template.clone(), Followed { upstream, url, validator, ..last });
            return Ok(None);
        }
        let done =
            claim::publish(app, author, job, None, template_add::describe(app, template.clone(), new).await?).await?;
        let shown = template_add::show(app, &done.value).await?;
        Ok(Some(done.map(|_| shown)))
    };
    claim::unclaimed(app, author, job, record).await
}

/// The upstream with the present location of its catalog entry.
async fn updated(app: &App, upstream: Upstream) -> Result<Upstream, Failure> {
    let Some((name, arch)) = &upstream.entry else { return Ok(upstream) };
    match catalog::find(app, name, Some(*arch)).await {
        Ok((_, catalog::FILE)) | Err(Failure::Missing(_)) => Ok(upstream),
        Ok((entry, _)) => Ok(Upstream { location: entry.location, ..upstream }),
        Err(failure) => Err(failure),
    }
}
