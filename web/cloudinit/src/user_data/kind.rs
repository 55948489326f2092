//! Determines the kind of user-data from its beginning, with the same tests as cloud-init, in the same order.
//!
//! 22.4 `cloudinit/user_data.py` (`convert_string`): compressed data is unpacked, then anything with `mime-version:`
//! in its first 4096 bytes is MIME. `cloudinit/handlers/__init__.py` (`type_from_starts_with`): otherwise the
//! beginning decides, ignoring leading white space and case.
//!
//! Guests without cloud-init read the same user-data, so the formats of other programs are recognised as well.

use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Kind {
    /// `#cloud-config`: YAML.
    CloudConfig,
    /// `#cloud-config-archive`: a YAML list of parts.
    CloudConfigArchive,
    /// `#cloud-config-jsonp`: a JSON patch to the cloud-config of the parts before it.
    CloudConfigJsonPatch,
    /// `#!`: run once, late in the first boot.
    Script,
    /// `#cloud-boothook`: run at every boot, early.
    Boothook,
    /// `#include` and `#include-once`: URLs to fetch more from.
    Include,
    /// `#part-handler`: Python that handles other parts.
    PartHandler,
    /// `## template: jinja`: rendered in the guest, which then determines the kind of the result.
    Jinja,
    Multipart,
    Gzip,
    /// A script or a certificate for cloudbase-init, which configures Windows.
    Cloudbase,
    /// JSON for Ignition, which configures Flatcar and Fedora CoreOS.
    Ignition,
    /// A machine configuration of Talos Linux.
    Talos,
    /// Not recognised. cloud-init ignores it with a warning in its log.
    Unknown,
}

/// The beginnings; longer ones come before their prefixes.
const BEGINNINGS: [(&str, Kind); 9] = [
    ("#cloud-config-archive", Kind::CloudConfigArchive),
    ("#cloud-config-jsonp", Kind::CloudConfigJsonPatch),
    ("## template: jinja", Kind::Jinja),
    ("#cloud-boothook", Kind::Boothook),
    ("#include-once", Kind::Include),
    ("#cloud-config", Kind::CloudConfig),
    ("#part-handler", Kind::PartHandler),
    ("#include", Kind::Include),
    ("#!", Kind::Script),
];

/// How far cloud-init searches for a MIME header.
const MIME_WITHIN: usize = 4096;

impl Kind {
    pub fn of(bytes: &[u8]) -> Self {
        if bytes.starts_with(&[0x1f, 0x8b]) {
            return Self::Gzip;
        }
        let start = bytes.get(..MIME_WITHIN).unwrap_or(bytes);
        let mime = b"mime-version:";
        if start.windows(mime.len()).any(|w| w.eq_ignore_ascii_case(mime)) {
            return Self::Multipart;
        }
        let text = bytes.trim_ascii_start();
        let begins = |with: &str| text.get(..with.len()).is_some_and(|b| b.eq_ignore_ascii_case(with.as_bytes()));
        let own = BEGINNINGS.into_iter().find(|(beginning, _)| begins(beginning)).map(|(_, kind)| kind);
        own.or_else(|| of_others(std::str::from_utf8(text).ok()?)).unwrap_or(Self::Unknown)
    }

    /// Whether cloud-init reads it. Nothing can be merged with the formats of other programs: they do not look into a
    /// MIME multipart whose parts are `text/plain`.
    pub const fn is_for_cloud_init(self) -> bool {
        !matches!(self, Self::Cloudbase | Self::Ignition | Self::Talos | Self::Unknown)
    }
}

/// Recognises the formats of other programs.
fn of_others(text: &str) -> Option<Kind> {
    // cloudbase-init `plugins/common/userdatautils.py` and `userdata.py`: the first words, or tags as on Amazon EC2.
    let mut words = text.split_whitespace();
    let is_script = match words.next()? {
        "#ps1" | "#ps1_sysnative" | "#ps1_x86" => true,
        "rem" => words.next() == Some("cmd"),
        first => first.starts_with('<') && ["<script>", "<powershell>"].iter().any(|tag| text.contains(tag)),
    };
    if is_script || text.starts_with("-----BEGIN CERTIFICATE-----") {
        return Some(Kind::Cloudbase);
    }
    // Version 1 of the format has the second key (Ignition `config/v1/types/config.go`).
    if text.starts_with('{') && ["\"ignition\"", "\"ignitionVersion\""].iter().any(|key| text.contains(key)) {
        return Some(Kind::Ignition);
    }
    // Each document has one of these keys (Talos `pkg/machinery/config`).
    let is_talos = |line: &str| {
        let value = ["version:", "apiVersion:"].iter().find_map(|key| line.strip_prefix(key));
        value.is_some_and(|value| value.trim_start_matches([' ', '"', '\'']).starts_with("v1alpha1"))
    };
    text.lines().any(is_talos).then_some(Kind::Talos)
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::CloudConfig => "cloud-config",
            Self::CloudConfigArchive => "cloud-config archive",
            Self::CloudConfigJsonPatch => "cloud-config JSON patch",
            Self::Script => "script",
            Self::Boothook => "boothook",
            Self::Include => "include",
            Self::PartHandler => "part handler",
            Self::Jinja => "Jinja template",
            Self::Multipart => "MIME multipart",
            Self::Gzip => "compressed by gzip",
            Self::Cloudbase => "cloudbase-init script",
            Self::Ignition => "Ignition configuration",
            Self::Talos => "Talos machine configuration",
            Self::Unknown => "unknown",
        })
    }
}
