//! Adds a template version from a URL or from the catalog.

use super::{
    catalog::{
        self,
        location::{has_secrets, protection},
    },
    claim, locate, versions,
};
use crate::{
    Control,
    error::ControlError,
    ports::ImportError,
    propose::{self, Author, Done, version_of},
};
use waifud_api::{catalog::CatalogDownload, problem::FieldError, template as wire, template::VersionDownload};
use waifud_model::{
    name::TemplateName,
    template::{DownloadJob, GuestSystem, Location, RemoteFile, Upstream},
};

type Added = Result<Done<wire::TemplateVersion>, ControlError>;

/// Downloads the image at a URL. Unless the request fixes its checksum, the template is refreshed from there.
pub async fn from_url(control: &Control, author: &Author, template: TemplateName, request: VersionDownload) -> Added {
    let system = request.system();
    let checksum = versions::one_checksum(request.sha256, request.sha512)?;
    if checksum.is_none() {
        let location = Location { url: request.url, sums: request.sums, sha256: None };
        return from_upstream(control, author, template, Upstream { entry: None, location }, system).await;
    }
    if request.sums.is_some() {
        return Err(ControlError::Field {
            field: "sums",
            why: "it cannot be used together with a checksum".to_owned(),
        });
    }
    versions::check_cluster(control).await?;
    let file = RemoteFile { url: request.url, checksum, validator: None };
    run(
        control,
        author,
        &DownloadJob { template, file, lacks_secret: false, upstream: None, is_refresh: false, system },
    )
    .await
}

pub async fn from_catalog(
    control: &Control,
    author: &Author,
    template: TemplateName,
    request: CatalogDownload,
) -> Added {
    // Another node may have added the entry a moment ago.
    versions::check_cluster(control).await?;
    let (entry, origin) = catalog::find(control, request.entry.as_ref().unwrap_or(&template), request.arch).await?;
    // The node that refreshes may have another file, or a stock entry with this name.
    let upstream =
        Upstream { entry: (origin != catalog::FILE).then_some((entry.name, entry.arch)), location: entry.location };
    from_upstream(control, author, template, upstream, request.system().or(entry.system)).await
}

async fn from_upstream(
    control: &Control,
    author: &Author,
    template: TemplateName,
    upstream: Upstream,
    system: GuestSystem,
) -> Added {
    let location = upstream.location.clone();
    let weakness = protection(&location).map_err(|why| ControlError::Fields {
        errors: vec![FieldError { field: "url".to_owned(), message: why.to_owned() }],
        is_syntax: false,
    })?;
    versions::check_cluster(control).await?;
    let file = locate::present(control, &location).await?;
    let is_secret = has_secrets(&location);
    let job = DownloadJob {
        template,
        file,
        lacks_secret: false,
        upstream: (!is_secret).then_some(upstream),
        is_refresh: false,
        system,
    };
    let mut done = run_located(control, author, job, &location).await?;
    let wire::TemplateVersion { warnings, sha256, .. } = &mut done.value;
    warnings.extend(weakness.map(|why| format!("{why}; compare its SHA-256 with the publisher's: {sha256}")));
    warnings.extend(
        is_secret.then(|| "passwords and queries in URLs are not stored, so it cannot be refreshed".to_owned()),
    );
    Ok(done)
}

/// Runs a job whose file was found at `location`.
pub(super) async fn run_located(control: &Control, author: &Author, job: DownloadJob, location: &Location) -> Added {
    let first = run(control, author, &job).await;
    if let Err(ControlError::Import(ImportError::Checksum { .. })) = first {
        // Publishers replace both files under the same names, perhaps between our two requests.
        let file = locate::present(control, location).await?;
        if file.checksum != job.file.checksum {
            return run(control, author, &DownloadJob { file, ..job }).await;
        }
    }
    first
}

async fn run(control: &Control, author: &Author, job: &DownloadJob) -> Added {
    let mut warning = None;
    let done = if let Some(earlier) = author.replay(&control.consensus).await? {
        propose::expect(earlier, version_of)?
    } else if is_like_an_upload(control, job).await? {
        let record = |image| versions::record(control, author, job.template.clone(), image);
        return claim::unclaimed(control, author, job, record).await;
    } else {
        if job.upstream.is_none() {
            warning = versions::upstream_warning(control, job.template.clone()).await?;
        }
        claim::run(control, author, job).await?
    };
    let mut shown = versions::show(control, &done.value).await?;
    shown.warnings.extend(warning);
    Ok(done.map(|_| shown))
}

/// True if the request is for a certain version that the template has: that replaces a lost image on this node.
async fn is_like_an_upload(control: &Control, job: &DownloadJob) -> Result<bool, ControlError> {
    let template = job.template.clone();
    let versions = control.consensus.read(move |view| view.template_versions(&template)).await?;
    let is_known = job.file.checksum.is_some_and(|checksum| versions.iter().any(|version| version.has(checksum)));
    Ok(is_known && job.upstream.is_none())
}
