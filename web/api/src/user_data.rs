//! cloud-init user-data in a request: plain text if possible, otherwise base64 (gzip, some MIME parts).
//!
//! Editors and spreadsheets save text in several encodings, and templates often begin with a blank line. cloud-init can
//! read neither, so [`UserDataIn`] converts such a text where it enters: in `waifuctl` and in requests. Both must do it
//! in the same way, because `waifuctl apply` compares digests.
//!
//! User-data often contains secrets. Most answers therefore contain only [`UserDataInfo`]: its digest and size.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::borrow::Cow;
use utoipa::ToSchema;
use waifud_common::text::{decode_script, false_space, unix_lines};
use waifud_model::{
    cloud_init::{UserData, UserDataTooLarge},
    digest::Blake3,
};

/// User-data in a request. In JSON it is the text itself, or `{"base64": "…"}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserDataIn(pub UserData);

/// The two forms in JSON.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
enum Form {
    /// The document, byte for byte.
    Text(String),
    /// The document in standard base64 with padding.
    Encoded { base64: String },
}

impl UserDataIn {
    /// Takes a document as it was saved or sent. Text becomes UTF-8 without a byte order mark, and begins with its
    /// first line. What a guest can read as it is stays the same, byte for byte; so does everything that is no text.
    /// Refuses more than [`UserData::MAX`] bytes.
    pub fn new(bytes: Vec<u8>) -> Result<Self, UserDataTooLarge> {
        UserData::new(readable(&bytes).unwrap_or(bytes)).map(Self)
    }
}

/// The beginnings of texts that a guest only understands at the very beginning: it recognises them after white space as
/// well, but then a script has no interpreter, and a MIME message no headers (cloud-init 22.4 `cloudinit/handlers`,
/// `cloudinit/user_data.py`). White space does no harm before `#cloud-config`.
const FIRST: [&str; 9] = [
    "#!",
    "## template:",
    "#cloud-boothook",
    "#include",
    "#part-handler",
    "#ps1",
    "content-type:",
    "mime-version:",
    "rem cmd",
];

/// The text as a guest can read it; none if it can read the bytes as they are, or if they are no text.
fn readable(bytes: &[u8]) -> Option<Vec<u8>> {
    let decoded = decode_script(bytes).ok()?;
    // cloud-init knows the line ends of Windows, but not those of old Macs.
    let lines = if decoded.contains('\n') { Cow::Borrowed(&*decoded) } else { unix_lines(&decoded) };
    let text = from_first_line(&lines);
    (text.as_bytes() != bytes).then(|| text.into_owned().into_bytes())
}

/// Removes white space before the first line, and the indentation that all lines have in common with it.
fn from_first_line(text: &str) -> Cow<'_, str> {
    let is_false_space = |c: char| false_space(c).is_some();
    let body = text.trim_start_matches(|c: char| c.is_whitespace() || is_false_space(c));
    let before = text.get(..text.len() - body.len()).unwrap_or_default();
    let begins = |with: &&str| body.get(..with.len()).is_some_and(|start| start.eq_ignore_ascii_case(with));
    if !FIRST.iter().any(begins) {
        // Nothing can read a second byte order mark, but the indentation after it may belong to a YAML text.
        let last = before.char_indices().rfind(|(_, c)| is_false_space(*c));
        return Cow::Borrowed(last.and_then(|(at, c)| text.get(at + c.len_utf8()..)).unwrap_or(text));
    }
    let indent = before.rsplit('\n').next().unwrap_or_default();
    let is_indented = |line: &str| line.trim().is_empty() || line.starts_with(indent);
    match body.split_once('\n') {
        Some((first, rest)) if !indent.is_empty() && rest.lines().all(is_indented) => {
            let unindented = |line: &str| line.strip_prefix(indent).unwrap_or("\n").to_owned();
            Cow::Owned(format!("{first}\n{}", rest.split_inclusive('\n').map(unindented).collect::<String>()))
        }
        _ => Cow::Borrowed(body),
    }
}

impl Serialize for UserDataIn {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let bytes = self.0.as_bytes();
        // A text that would be converted when it is read is written as bytes, which stay as they are.
        match std::str::from_utf8(bytes).ok().filter(|_| readable(bytes).is_none()) {
            Some(text) => s.serialize_str(text),
            None => Form::Encoded { base64: STANDARD.encode(self.0.as_bytes()) }.serialize(s),
        }
    }
}

impl<'de> Deserialize<'de> for UserDataIn {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let bytes =
            match Form::deserialize(d).map_err(|_| D::Error::custom("expected a text or {\"base64\": \"…\"}"))? {
                Form::Text(text) => text.into_bytes(),
                Form::Encoded { base64 } => {
                    let bytes = STANDARD.decode(base64).map_err(|e| D::Error::custom(format!("base64: {e}")))?;
                    // Encoded text means these bytes, unless a byte order mark shows that it is a file as it was saved.
                    if std::str::from_utf8(&bytes).is_ok_and(|text| !text.starts_with('\u{feff}')) {
                        return UserData::new(bytes).map(Self).map_err(D::Error::custom);
                    }
                    bytes
                }
            };
        Self::new(bytes).map_err(D::Error::custom)
    }
}

impl utoipa::PartialSchema for UserDataIn {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
        Form::schema()
    }
}

impl ToSchema for UserDataIn {
    fn name() -> Cow<'static, str> {
        Cow::Borrowed("UserData")
    }
}

/// The public information about a VM's user-data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserDataInfo {
    /// BLAKE3 of the bytes. It changes with the document.
    #[schema(value_type = String)]
    pub digest: Blake3,
    /// The size in bytes.
    pub size: u64,
    /// True if the caller may not read the document. The digest then depends on a secret of the cluster, so that it can
    /// only be compared with earlier ones of the same VM.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keyed: bool,
}

impl From<&UserData> for UserDataInfo {
    fn from(data: &UserData) -> Self {
        Self { digest: Blake3::of(data.as_bytes()), size: data.as_bytes().len() as u64, keyed: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_data_round_trips_as_text_or_base64() {
        for (bytes, json) in
            [(b"#cloud-config\n".to_vec(), r##""#cloud-config\n""##), (vec![0x1f, 0x8b, 0xff], r#"{"base64":"H4v/"}"#)]
        {
            let data = UserDataIn::new(bytes).unwrap();
            assert_eq!(serde_json::to_string(&data).unwrap(), json);
            assert_eq!(serde_json::from_str::<UserDataIn>(json).unwrap(), data);
        }
        for bad in ["3", r#"{"base64":"%"}"#, r#"{"base32":"x"}"#] {
            assert!(serde_json::from_str::<UserDataIn>(bad).is_err(), "{bad}");
        }
    }

    fn taken(bytes: &[u8]) -> String {
        String::from_utf8(UserDataIn::new(bytes.to_vec()).unwrap().0.as_bytes().to_vec()).unwrap()
    }

    #[test]
    fn text_of_editors_and_programs_becomes_utf_8() {
        let text = "#cloud-config\r\nlocale: Käse\r\n";
        let utf16: Vec<u8> = [0xff, 0xfe].into_iter().chain(text.encode_utf16().flat_map(u16::to_le_bytes)).collect();
        for bytes in [text.as_bytes(), &[&b"\xef\xbb\xbf"[..], text.as_bytes()].concat(), &utf16] {
            assert_eq!(taken(bytes), text);
            let request = format!("{{\"base64\":\"{}\"}}", STANDARD.encode(bytes));
            assert_eq!(serde_json::from_str::<UserDataIn>(&request).unwrap().0.as_bytes(), text.as_bytes());
        }
        let marked = serde_json::from_str::<UserDataIn>(r##""\ufeff#cloud-config\n""##).unwrap();
        assert_eq!(marked.0.as_bytes(), b"#cloud-config\n");
        assert_eq!(taken(b"#!/bin/sh\recho hi\r"), "#!/bin/sh\necho hi\n");
        assert_eq!(taken("\u{feff}\u{feff}  version: 2\n".as_bytes()), "  version: 2\n");
        assert_eq!(taken("\n\u{feff}#cloud-config\n".as_bytes()), "#cloud-config\n");
    }

    #[test]
    fn first_line_comes_first() {
        for (given, wanted) in [
            ("\n#!/bin/sh\necho hi\n", "#!/bin/sh\necho hi\n"),
            ("\r\n \r\n#!/bin/sh\r\n", "#!/bin/sh\r\n"),
            ("\n## template: jinja\n#cloud-config\n", "## template: jinja\n#cloud-config\n"),
            ("\n#cloud-boothook\n#!/bin/sh\n", "#cloud-boothook\n#!/bin/sh\n"),
            ("\u{a0}\nMIME-Version: 1.0\n\n", "MIME-Version: 1.0\n\n"),
            ("\n  #!/bin/sh\n  if x; then\n    y\n\n  fi\n", "#!/bin/sh\nif x; then\n  y\n\nfi\n"),
            ("  #!/bin/sh\ncat <<E\n  a\nE\n", "#!/bin/sh\ncat <<E\n  a\nE\n"),
        ] {
            assert_eq!(taken(given.as_bytes()), wanted, "{given:?}");
        }
    }

    #[test]
    fn readable_documents_stay_byte_for_byte() {
        for text in
            ["\n #cloud-config\r\nusers: []\n", "  version: 2\n  ethernets: {}\n", "\n{\"ignition\":{}}", "", "\n"]
        {
            assert_eq!(taken(text.as_bytes()), text);
        }
        for bytes in [&[0x1f, 0x8b, 8, 0][..], b"K\xe4se", b"#\0c\0l\0", b"\xff\xfe\x00\xd8"] {
            assert_eq!(UserDataIn::new(bytes.to_vec()).unwrap().0.as_bytes(), bytes);
        }
    }
}
