//! Interprets the places where images are published: patterns in file names, files of checksums, and how well a
//! download is protected. Pure.

use super::public_url::public_url;
use percent_encoding::percent_decode_str;
use waifud_model::template::Location;

/// Refuses a download that neither a checksum nor TLS protects. Returns a warning if the protection is weak.
pub(crate) fn protection(location: &Location) -> Result<Option<&'static str>, &'static str> {
    let is_https = |url: &str| has_scheme(url, "https:");
    match (location.sha256, &location.sums) {
        (Some(_), _) => Ok(None),
        (None, Some(sums)) => {
            Ok((!is_https(&sums_url(&location.url, sums)))
                .then_some("the image's checksum was downloaded without https"))
        }
        (None, None) if is_https(&location.url) => Ok(Some("no checksum confirms this image")),
        (None, None) => Err("without a checksum, only https is accepted"),
    }
}

pub(crate) fn check_entry(location: &Location) -> Result<(), &'static str> {
    if !has_scheme(&location.url, "https://") && !has_scheme(&location.url, "http://") {
        return Err("an http or https URL is needed");
    }
    if has_secrets(location) {
        return Err("every user can read the catalog, so its URLs cannot have a password or a query");
    }
    protection(location).map(drop)
}

pub(crate) fn has_secrets(location: &Location) -> bool {
    location.sums.iter().chain([&location.url]).any(|url| public_url(url) != *url)
}

/// The name of the file at `url`, as files of checksums write it.
pub fn file_name(url: &str) -> String {
    percent_decode_str(split(&public_url(url.trim())).file).decode_utf8_lossy().into_owned()
}

#[derive(Debug)]
pub struct UrlParts<'a> {
    /// With its last slash.
    pub directory: &'a str,
    pub file: &'a str,
}

/// The query is left out.
pub fn split(url: &str) -> UrlParts<'_> {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let (directory, file) = url.split_at(url.rfind('/').map_or(0, |slash| slash + 1));
    UrlParts { directory, file }
}

/// The URL of the file of checksums for the image at `url`.
pub(crate) fn sums_url(url: &str, sums: &str) -> String {
    let UrlParts { directory, file } = split(url);
    let sums = sums.replace("{file}", file);
    if sums.contains("://") { sums } else { format!("{directory}{sums}") }
}

/// The name with the highest version number in a directory's listing, which may be HTML, JSON or text.
pub fn newest<'a>(listing: &'a str, pattern: &str) -> Option<&'a str> {
    let names = listing.split(|c: char| !c.is_ascii_alphanumeric() && !"-_.+%~".contains(c));
    names.filter_map(|name| Some((numbers(name, pattern)?, name))).max().map(|(_, name)| name)
}

/// The numbers that each `*` stands for, if the name matches. A `*` takes all the numbers that dots join.
fn numbers(name: &str, pattern: &str) -> Option<Vec<Vec<u64>>> {
    let mut literals = pattern.split('*');
    let mut rest = name.strip_prefix(literals.next()?)?;
    let mut found = Vec::new();
    for literal in literals {
        let version = rest.split(|c: char| !c.is_ascii_digit() && c != '.').next()?.trim_end_matches('.');
        found.push(version.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?);
        rest = rest.strip_prefix(version)?.strip_prefix(literal)?;
    }
    rest.is_empty().then_some(found)
}

fn has_scheme(url: &str, scheme: &str) -> bool {
    url.trim().to_ascii_lowercase().starts_with(scheme)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn highest_version_of_the_whole_name_is_chosen() {
        let names = [
            "a-3.9-r7.img",
            "./a-3.10-r1.img",
            "a-3.10-r0.img",
            "old_a-3.11-r0.img",
            "a-3.12-r0.img.asc",
            "a-3.13_rc1-r0.img",
        ];
        let listing = names.map(|name| format!("<a href=\"{name}\">{name:.6}..&gt;</a>\r\n")).concat();
        assert_eq!(newest(&listing, "a-3.*-r*.img"), Some("a-3.10-r1.img"));
        assert_eq!(newest(&listing, "a-*-r0.img"), Some("a-3.10-r0.img"));
        assert_eq!(newest(&listing, "b-*.img"), None);
    }

    #[test]
    fn checksums_are_found_beside_the_image() {
        let found = ["SUMS", "{file}.sha512", "https://b/{file}"].map(|sums| sums_url("https://a/x/y.img?q=/", sums));
        assert_eq!(found, ["https://a/x/SUMS", "https://a/x/y.img.sha512", "https://b/y.img"]);
    }
}
