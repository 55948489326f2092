//! Commands and files in a guest, through its QEMU guest agent. This also works if the guest has no network.
//!
//! `POST /vms/{name}/exec` takes an [`ExecRequest`]. The answer is a stream of JSON values, one a line: the command's
//! output as it is written, and at last how the command ended. Empty lines only show that the connection is alive.
//!
//! ```text
//!   {"type":"stdout","data":"aGVsbG8K"}
//!
//!   {"type":"exited","code":0}
//! ```
//!
//! `GET` and `PUT /vms/{name}/file` read and write a file (query [`FileQuery`]). The body is the file.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::fmt;
use utoipa::{IntoParams, ToSchema};

/// The media type of the answer to a command: one JSON value a line.
pub const NDJSON: &str = "application/x-ndjson";

/// The largest input of a command, in bytes. It is sent as a whole before the command starts.
pub const STDIN_MAX: usize = 8 << 20;

/// Bytes, which are base64 in JSON (RFC 4648, section 4).
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Base64(pub Vec<u8>);

impl fmt::Debug for Base64 {
    /// Only the length, because the bytes may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Base64({} bytes)", self.0.len())
    }
}

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(Self).map_err(|error| D::Error::custom(format!("base64: {error}")))
    }
}

/// A command to run in a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExecRequest {
    /// The program and its arguments. They reach the program unchanged: no shell interprets them.
    pub command: Vec<String>,
    /// The command's standard input. Without it, the input is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub stdin: Option<Base64>,
}

/// A line of the answer to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ExecOutput {
    /// The next bytes of the standard output.
    Stdout {
        /// The bytes.
        #[schema(value_type = String)]
        data: Base64,
    },
    /// The next bytes of the standard error.
    Stderr {
        /// The bytes.
        #[schema(value_type = String)]
        data: Base64,
    },
    /// The command has ended. This is the last line.
    Exited {
        /// Its exit code; 128 and the number of the signal if a signal ended it.
        code: i32,
    },
    /// The node has lost the command, which may still run. This is the last line.
    Lost {
        /// The reason.
        detail: String,
    },
    /// A kind that only a newer server knows.
    #[serde(other)]
    Other,
}

/// The query of `GET` and `PUT /vms/{name}/file`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct FileQuery {
    /// The absolute path of the file in the guest. Required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The permissions of a new file, in octal: `644`. Without this, only its owner can read it. A file that exists
    /// keeps its permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
}

/// The QEMU guest agent of a running VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GuestAgent {
    /// Whether it answers. False if the guest has started it, but it is stuck.
    pub answers: bool,
    /// Its version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The commands that the guest's configuration blocks, for example `guest-exec`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocks: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_str, to_string};

    #[test]
    fn exec_json_is_stable() {
        let request = ExecRequest { command: vec!["cat".to_owned()], stdin: Some(Base64(b"hello\n".to_vec())) };
        let json = r#"{"command":["cat"],"stdin":"aGVsbG8K"}"#;
        assert_eq!(to_string(&request).unwrap(), json);
        assert_eq!(from_str::<ExecRequest>(json).unwrap(), request);
        assert!(!format!("{request:?}").contains("aGVs"), "the input may be secret");
        for (line, json) in [
            (ExecOutput::Stdout { data: Base64(b"hello\n".to_vec()) }, r#"{"type":"stdout","data":"aGVsbG8K"}"#),
            (ExecOutput::Stderr { data: Base64(vec![0xff]) }, r#"{"type":"stderr","data":"/w=="}"#),
            (ExecOutput::Exited { code: 143 }, r#"{"type":"exited","code":143}"#),
            (ExecOutput::Lost { detail: "x".to_owned() }, r#"{"type":"lost","detail":"x"}"#),
        ] {
            assert_eq!(to_string(&line).unwrap(), json);
            assert_eq!(from_str::<ExecOutput>(json).unwrap(), line);
        }
        assert_eq!(from_str::<ExecOutput>(r#"{"type":"usage","cpu":1}"#).unwrap(), ExecOutput::Other);
        assert!(from_str::<ExecRequest>(r#"{"command":[],"stdin":"?"}"#).is_err());
    }
}
