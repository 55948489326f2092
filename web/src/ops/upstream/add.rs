//! Adds a template version from a URL or from the catalog.

use super::{claim, locate};
use crate::{
    app::App,
    catalog::{
        self,
        location::{has_secrets, protection},
    },
    ops::{Author, Done, propose, template_add, template_change::version_of},
    ports::ImportError,
    problem::Failure,
};
use waifud_api::{
    catalog::CatalogDownload,
    problem::FieldError,
    template::{self as wire, VersionDownload},
};
use waifud_model::{
    level,
    name::TemplateName,
    template::{DownloadJob, GuestSystem, Location, RemoteFile, Upstream},
};

type Added = Result<Done<wire::TemplateVersion>, Failure>;

/// Downloads the image at a URL. Unless the request fixes its checksum, the template is refreshed from there.
pub(crate) async fn from_url(app: &App, author: &Author, template: TemplateName, request: VersionDownload) -> Added {
    let system = request.system();
    let checksum = template_add::one_checksum(request.sha256, request.sha512)?;
    if checksum.is_none() {
        let location = Location { url: request.url, sums: request.sums, sha256: None };
        return from_upstream(app, author, template, Upstream { entry: None, location }, system).await;
    }
    if request.sums.is_some() {
        return Err(Failure::Field { field: "sums", why: "it cannot be used together with a checksum".to_owned() });
    }
    template_add::check_cluster(app, &system).await?;
    let file = RemoteFile { url: request.url, checksum, validator: None };
    run(app, author, &DownloadJob { template, file, lacks_secret: false, upstream: None, is_refresh: false, system })
        .await
}

pub(crate) async fn from_catalog(
    app: &App,
    author: &Author,
    template: TemplateName,
    request: CatalogDownload,
) -> Added {
    // Another node may have added the entry a moment ago.
    template_add::check_cluster(app, &request.system()).await?;
    let (entry, origin) = catalog::find(app, request.entry.as_ref().unwrap_or(&template), request.arch).await?;
    // The node that refreshes may have another file, or a stock entry with this name.
    let upstream =
        Upstream { entry: (origin != catalog::FILE).then_some((entry.name, entry.arch)), location: entry.location };
    from_upstream(app, author, template, upstream, request.system().or(entry.system)).await
}

async fn from_upstream(
    app: &App,
    author: &Author,
    template: TemplateName,
    upstream: Upstream,
    system: GuestSystem,
) -> Added {
    let location = upstream.location.clone();
    let weakness = protection(&location).map_err(|why| Failure::Fields {
        errors: vec![FieldError { field: "url".to_owned(), message: why.to_owned() }],
        is_syntax: false,
    })?;
    template_add::check_cluster(app, &system).await?;
    let file = locate::present(app, &location).await?;
    let is_secret = has_secrets(&location);
    let job = DownloadJob {
        template,
        file,
        lacks_secret: false,
        upstream: (!is_secret).then_some(upstream),
        is_refresh: false,
        system,
    };
    let mut done = run_located(app, author, job, &location).await?;
    let wire::TemplateVersion { warnings, sha256, .. } = &mut done.value;
    warnings.extend(weakness.map(|why| format!("{why}; compare its SHA-256 with the publisher's: {sha256}")));
    warnings.extend(
        is_secret.then(|| "passwords and queries in URLs are not stored, so it cannot be refreshed".to_owned()),
    );
    if app.consensus.check_level(level::SECOND).is_err() {
        warnings.push("it is not refreshed; for that, add it again after waifuctl cluster upgrade".to_owned());
    }
    Ok(done)
}

/// Runs a job whose file was found at `location`.
pub(super) async fn run_located(app: &App, author: &Author, job: DownloadJob, location: &Location) -> Added {
    let first = run(app, author, &job).await;
    if let Err(Failure::Import(ImportError::Checksum { .. })) = first {
        // Publishers replace both files under the same names, perhaps between our two requests.
        let file = locate::present(app, location).await?;
        if file.checksum != job.file.checksum {
            return run(app, author, &DownloadJob { file, ..job }).await;
        }
    }
    first
}

async fn run(app: &App, author: &Author, job: &DownloadJob) -> Added {
    let mut warning = None;
    let done = if let Some(earlier) = author.replay(&app.consensus).await? {
        propose::expect(earlier, version_of)?
    } else if is_like_an_upload(app, job).await? {
        let record = |image| template_add::record(app, author, job.template.clone(), image);
        return claim::unclaimed(app, author, job, record).await;
    } else {
        if job.upstream.is_none() {
            warning = template_add::upstream_warning(app, job.template.clone()).await?;
        }
        claim::run(app, author, job).await?
    };
    let mut shown = template_add::show(app, &done.value).await?;
    shown.warnings.extend(warning);
    Ok(done.map(|_| shown))
}

/// True if the cluster has no claims yet, or if the request is for a certain version that the template has: that
/// replaces a lost image on this node.
async fn is_like_an_upload(app: &App, job: &DownloadJob) -> Result<bool, Failure> {
    let template = job.template.clone();
    let versions = app.consensus.read(move |view| view.template_versions(&template)).await?;
    let is_known = job.file.checksum.is_some_and(|checksum| versions.iter().any(|version| version.has(checksum)));
    Ok(app.consensus.check_level(level::SECOND).is_err() || (is_known && job.upstream.is_none()))
}
