//! Asks a web server which file it publishes at a location now, and with which checksum.

use super::catalog::{
    location::{UrlParts, file_name, newest, split, sums_url},
    public_url::public_url,
};
use crate::{Control, ports::ImportError};
use waifud_api::catalog::CatalogCheck;
use waifud_model::{
    checksum::Checksum,
    template::{Followed, Location, RemoteFile, Validator},
};

pub(super) async fn present(control: &Control, location: &Location) -> Result<RemoteFile, ImportError> {
    changed(control, location, None)
        .await?
        .ok_or_else(|| ImportError::Download("the server sent no content".to_owned()))
}

/// The file at a location; `None` if it is known to be the `last` one.
pub(super) async fn changed(
    control: &Control,
    location: &Location,
    last: Option<&Followed>,
) -> Result<Option<RemoteFile>, ImportError> {
    let url = resolve(control, &location.url).await?;
    let same_place = last.filter(|last| last.url == url && last.upstream.location == *location);
    let known = same_place.and_then(|last| last.validator.as_ref());
    let mut file = RemoteFile { url, checksum: location.sha256.map(Checksum::Sha256), validator: None };
    match (file.checksum, &location.sums) {
        (Some(_), _) => {}
        (None, Some(sums)) => {
            let sums = sums_url(&file.url, sums);
            let answer = control.downloads.text(&sums, known).await.map_err(without_secrets(&sums))?;
            let Some((head, text)) = answer else { return Ok(None) };
            let unusable = |why| ImportError::Download(format!("{}: {why}", public_url(&sums)));
            file.checksum = Some(Checksum::find(&text, &file_name(&file.url)).map_err(unusable)?);
            // A date can stay the same while the content changes, and this file is small.
            file.validator = head.validator.filter(|validator| matches!(validator, Validator::Tag(_)));
        }
        (None, None) => {
            let Some(head) = control.downloads.probe(&file, known).await.map_err(without_secrets(&file.url))? else {
                return Ok(None);
            };
            file.validator = head.validator;
        }
    }
    let is_last = file.checksum.zip(last).is_some_and(|(checksum, last)| checksum.is_one_of(last.sha256, last.sha512));
    Ok((!is_last).then_some(file))
}

/// Reads the checksum and the beginning of the image at a location.
pub async fn check(control: &Control, location: &Location) -> Result<CatalogCheck, ImportError> {
    let pinned = location.sha256.map(Checksum::Sha256);
    let sha256 = if location.sums.is_none() { location.sha256 } else { None };
    let file = present(control, &Location { sha256, ..location.clone() }).await?;
    if let Some((expected, actual @ Checksum::Sha256(_))) = pinned.zip(file.checksum)
        && expected != actual
    {
        return Err(ImportError::Checksum { expected: expected.into(), actual: actual.into() });
    }
    let size = control.downloads.probe(&file, None).await?.and_then(|head| head.size);
    Ok(CatalogCheck { url: file.url, size, checksum: file.checksum.map(|checksum| checksum.to_string()) })
}

/// Replaces a pattern with the newest file that matches it.
async fn resolve(control: &Control, url: &str) -> Result<String, ImportError> {
    let UrlParts { directory, file: pattern } = split(url);
    if !pattern.contains('*') {
        return Ok(url.to_owned());
    }
    let (head, listing) =
        control.downloads.text(directory, None).await.map_err(without_secrets(directory))?.unwrap_or_default();
    let name = newest(&listing, pattern)
        .ok_or_else(|| ImportError::Download(format!("{} lists no file like {pattern}", public_url(directory))))?;
    // A directory such as `latest` may redirect to that of a release.
    let directory = if head.url == public_url(directory) { directory } else { split(&head.url).directory };
    Ok(format!("{directory}{name}"))
}

/// For `map_err`: leaves only the public part of the URL in an error.
pub(super) fn without_secrets(url: &str) -> impl Fn(ImportError) -> ImportError {
    move |error| match error {
        ImportError::Url(why) => ImportError::Url(why.replace(url, &public_url(url))),
        ImportError::Download(why) => ImportError::Download(why.replace(url, &public_url(url))),
        other => other,
    }
}
