//! Adds a template version from a URL, and finds the checksum that verifies it.
//!
//! Passwords and signatures in URLs are only needed now, so they are neither stored nor repeated in errors.

use super::{
    propose::{Author, Done},
    template_add::{self, NewImage},
};
use crate::{
    app::App,
    ports::{ImageSource, ImportError, Imported},
    problem::Failure,
    public_url::public_url,
};
use percent_encoding::percent_decode_str;
use waifud_api::{
    problem::FieldError,
    template::{self as wire, VersionDownload},
};
use waifud_model::{checksum::Checksum, name::TemplateName, template::Source};

/// Downloads an image as a new version of `template`.
pub(crate) async fn run(
    app: &App,
    author: &Author,
    template: TemplateName,
    request: VersionDownload,
) -> Result<Done<wire::TemplateVersion>, Failure> {
    let url = &request.url;
    let checksum = template_add::one_checksum(request.sha256, request.sha512)?;
    let warning = check_protection(&request, checksum)?;
    template_add::check_cluster(app, &request.system()).await?;
    let image = match &request.sums {
        Some(sums) => listed_image(app, url, sums).await?,
        None => image(app, url, checksum).await?,
    };
    let warning = warning.map(|why| format!("{why}; compare its SHA-256 with the publisher's: {}", image.sha256));
    let new =
        NewImage { image, source: Source::Url(public_url(url)), file_name: file_name(url), system: request.system() };
    let mut done = template_add::record(app, author, template, new).await?;
    done.value.warnings.extend(warning);
    Ok(done)
}

/// Refuses a download that neither a checksum nor TLS protects. Returns a warning if the protection is weak.
fn check_protection(request: &VersionDownload, checksum: Option<Checksum>) -> Result<Option<&'static str>, Failure> {
    let is_https = |url: &str| url.trim().to_ascii_lowercase().starts_with("https:");
    match (checksum, &request.sums) {
        (Some(_), Some(_)) => {
            Err(Failure::Field { field: "sums", why: "it cannot be used together with a checksum".to_owned() })
        }
        (Some(_), None) => Ok(None),
        (None, Some(sums)) => Ok((!is_https(sums)).then_some("the image's checksum was downloaded without https")),
        (None, None) if is_https(&request.url) => Ok(Some("no checksum confirms this image")),
        (None, None) => {
            let message = "without a checksum, only https is accepted".to_owned();
            Err(Failure::Fields { errors: vec![FieldError { field: "url".to_owned(), message }], is_syntax: false })
        }
    }
}

/// Downloads an image whose checksum is listed at `sums`.
async fn listed_image(app: &App, url: &str, sums: &str) -> Result<Imported, ImportError> {
    let checksum = listed_checksum(app, url, sums).await?;
    let first = image(app, url, Some(checksum)).await;
    if let Err(ImportError::Checksum { .. }) = first {
        // Publishers replace both files under the same names, perhaps between our two requests.
        let newer = listed_checksum(app, url, sums).await?;
        if newer != checksum {
            return image(app, url, Some(newer)).await;
        }
    }
    first
}

/// The checksum that the file at `sums` lists for the image at `url`.
async fn listed_checksum(app: &App, url: &str, sums: &str) -> Result<Checksum, ImportError> {
    let text = app.images.download_text(sums).await.map_err(|error| without_secrets(error, sums))?;
    Checksum::find(&text, &file_name(url)).map_err(|why| ImportError::Download(format!("{}: {why}", public_url(sums))))
}

async fn image(app: &App, url: &str, checksum: Option<Checksum>) -> Result<Imported, ImportError> {
    app.images.import(ImageSource::Url(url.to_owned()), checksum).await.map_err(|error| without_secrets(error, url))
}

fn file_name(url: &str) -> String {
    percent_decode_str(public_url(url.trim()).rsplit('/').next().unwrap_or_default()).decode_utf8_lossy().into_owned()
}

/// The error with the public part of the URL.
fn without_secrets(error: ImportError, url: &str) -> ImportError {
    match error {
        ImportError::Url(why) => ImportError::Url(why.replace(url, &public_url(url))),
        ImportError::Download(why) => ImportError::Download(why.replace(url, &public_url(url))),
        other => other,
    }
}
