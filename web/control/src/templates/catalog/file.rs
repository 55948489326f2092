//! Reads files of catalog entries.

use super::location;
use serde::Deserialize;
use std::{collections::BTreeSet, path::Path};
use tokio::io::AsyncReadExt as _;
use toml::Spanned;
use waifud_common::text::{decode, false_space_near, unix_lines};
use waifud_model::{
    digest::Sha256,
    hardware::{Baseline, Firmware, GuestOs},
    name::TemplateName,
    node::Arch,
    size::ByteSize,
    template::{CatalogEntry, GuestSystem, Location, UserName},
};

/// Enough for two thousand images.
const FILE_MAX: ByteSize = ByteSize::mib(1);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    image: Vec<Image>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Image {
    name: Spanned<TemplateName>,
    #[serde(default)]
    title: String,
    user: Option<UserName>,
    least_cpu: Option<Baseline>,
    least_disk: Option<ByteSize>,
    firmware: Option<Firmware>,
    os: Option<GuestOs>,
    #[serde(alias = "amd64")]
    x86_64: Option<Place>,
    #[serde(alias = "arm64")]
    aarch64: Option<Place>,
}

/// A [`Location`] without unknown fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Place {
    url: String,
    sums: Option<String>,
    sha256: Option<Sha256>,
}

pub(super) async fn read(path: &Path) -> Result<Vec<CatalogEntry>, String> {
    let mut bytes = Vec::new();
    let file = tokio::fs::File::open(path).await.map_err(|error| error.to_string())?;
    let len = file.take(FILE_MAX.as_bytes() + 1).read_to_end(&mut bytes).await.map_err(|error| error.to_string())?;
    if len as u64 > FILE_MAX.as_bytes() { Err(format!("it has more than {FILE_MAX}")) } else { parse(&bytes) }
}

/// The entries in a file. An error names the line.
pub(super) fn parse(bytes: &[u8]) -> Result<Vec<CatalogEntry>, String> {
    let text = decode(bytes).map_err(|error| error.to_string())?;
    let text = unix_lines(&text);
    let line_of = |offset: usize| 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let file: File = toml::from_str(&text).map_err(|error| {
        let line = line_of(error.span().map_or(0, |span| span.start));
        let (line, why) = false_space_near(&text, line).unwrap_or((line, error.message().to_owned()));
        format!("line {line}: {why}")
    })?;
    let mut entries = Vec::new();
    let mut seen = BTreeSet::new();
    for image in file.image {
        let name = image.name.get_ref();
        let wrong = |why: &str| format!("line {}: {name}: {why}", line_of(image.name.span().start));
        if image.x86_64.is_none() && image.aarch64.is_none() {
            return Err(wrong("it needs x86_64.url or aarch64.url"));
        }
        for (arch, place) in [(Arch::X86_64, image.x86_64), (Arch::Aarch64, image.aarch64)] {
            let Some(Place { url, sums, sha256 }) = place else { continue };
            let location = Location { url, sums, sha256 };
            location::check_entry(&location).map_err(wrong)?;
            if !seen.insert((name.clone(), arch)) {
                return Err(wrong("it is in the file twice"));
            }
            let least_cpu = if arch == Arch::X86_64 { image.least_cpu } else { None };
            let system = GuestSystem {
                user: image.user.clone(),
                arch: Some(arch),
                least_cpu,
                firmware: image.firmware,
                os: image.os,
            };
            entries.push(CatalogEntry {
                name: name.clone(),
                arch,
                title: image.title.clone(),
                location,
                system,
                least_disk: image.least_disk,
            });
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "[[image]]\nname = 'own'\nx86_64.url = 'https://example.org/a'\n";

    #[test]
    fn stock_images_are_verified_and_match_their_instruction_set() {
        let entries = parse(crate::templates::catalog::STOCK.as_bytes()).unwrap();
        assert!(entries.iter().any(|entry| entry.name.as_str() == "debian-13"));
        for CatalogEntry { location, arch, .. } in entries {
            if location.url.contains("/haos_ova-") {
                continue;
            }
            assert_eq!(location::protection(&location), Ok(None), "{location:?}");
            let named = GuestSystem::of_names("", &location.url).arch;
            assert!(named == Some(arch) || location.url.contains("virtio-win"), "{location:?}");
        }
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let windows = format!("\u{feff}{}", OWN.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [windows.as_bytes(), &utf16, OWN.replace('\n', "\r").as_bytes(), OWN.trim_end().as_bytes()] {
            assert_eq!(parse(bytes).unwrap(), parse(OWN.as_bytes()).unwrap());
        }
        assert_eq!(parse(b""), Ok(Vec::new()));
    }

    #[test]
    fn errors_name_their_line_and_cause() {
        for (text, expected) in [
            (OWN.replace("url", "uri"), "line 3: unknown field `uri`"),
            (OWN.replace("name ", "name\u{a0}"), "line 2: there is a no"),
            (OWN.replace("https", "http"), "line 2: own: without a checksum"),
            (OWN.replace("/a", "/a?token=1"), "line 2: own: every user"),
            (OWN.replace("x86", "#"), "line 2: own: it needs"),
            (OWN.repeat(2), "line 5: own: it is in the file twice"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
