//! Reads cloud-init documents and SSH keys from the user's files.
//!
//! [`Sources`] remembers the files, so that the server's message `user_data: line 3: …` can be shown with the file's name. The server
//! checks the contents, with one exception: a private key must never be sent.

use crate::{
    endpoint::{read, read_text},
    exit::Failure,
    private_key,
    progress::Progress,
};
use std::path::{Path, PathBuf};
use waifud_api::{client::ClientError, problem::Problem, user_data::UserDataIn};
use waifud_common::{files, text::unix_lines};
use waifud_model::cloud_init::{
    Datasource, Imds,
    ssh_keys::{SshKeyError, is_public_key, read as public_keys},
};

/// The name of stdin in messages.
const STDIN: &str = "stdin";

/// The values of `--datasource`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DatasourceArg {
    /// NoCloud, for every image with cloud-init
    #[value(name = "no_cloud", aliases = ["nocloud", "no-cloud"])]
    NoCloud,
    /// Amazon EC2, for images made for it
    #[value(name = "ec2")]
    Ec2,
    /// OpenStack, for images made for it
    #[value(name = "open_stack", aliases = ["openstack", "open-stack"])]
    OpenStack,
}

impl From<DatasourceArg> for Datasource {
    fn from(arg: DatasourceArg) -> Self {
        match arg {
            DatasourceArg::NoCloud => Self::NoCloud,
            DatasourceArg::Ec2 => Self::Ec2,
            DatasourceArg::OpenStack => Self::OpenStack,
        }
    }
}

/// The values of `--imds`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ImdsArg {
    /// All requests
    Any,
    /// Only requests with a session token (IMDSv2)
    V2,
}

impl From<ImdsArg> for Imds {
    fn from(arg: ImdsArg) -> Self {
        match arg {
            ImdsArg::Any => Self::Any,
            ImdsArg::V2 => Self::V2,
        }
    }
}

/// The file that each document came from, by its API field.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Sources(Vec<(&'static str, String)>);

impl Sources {
    /// Reads the document for `field`, and remembers its file. `-` is stdin.
    pub(crate) fn read(&mut self, field: &'static str, path: &Path) -> Result<UserDataIn, Failure> {
        if is_stdin(path) && self.0.iter().any(|(_, source)| source == STDIN) {
            return Err(Failure::Usage("only one document can be read from stdin".to_owned()));
        }
        let document = document(path)?;
        self.note(field, shown(path));
        Ok(document)
    }

    /// Remembers that `field` came from `shown`.
    pub(crate) fn note(&mut self, field: &'static str, shown: String) {
        self.0.push((field, shown));
    }

    /// Replaces the field's name in a message by the name of its file.
    pub(crate) fn name(&self, words: &str) -> String {
        // Messages may contain `user_data` or `user-data`.
        let after = |field: &str| {
            let rest = words.strip_prefix(field).or_else(|| words.strip_prefix(&*field.replace('_', "-")))?;
            rest.strip_prefix([':', ',']).map(str::trim_start)
        };
        let named = self.0.iter().find_map(|(field, file)| after(field).map(|rest| format!("{file}: {rest}")));
        named.unwrap_or_else(|| words.to_owned())
    }

    /// Replaces the names of fields in an error by the names of their files.
    pub(crate) fn name_files(&self, failure: Failure) -> Failure {
        let Failure::Client(ClientError::Problem(mut problem)) = failure else { return failure };
        self.name_files_in(&mut problem);
        Failure::Client(ClientError::Problem(problem))
    }

    fn name_files_in(&self, problem: &mut Problem) {
        problem.detail = self.name(&problem.detail);
        for error in &mut problem.errors {
            if let Some((_, file)) = self.0.iter().find(|(field, _)| *field == error.field) {
                error.field.clone_from(file);
            }
        }
        // The server often reports the same error as text and as a field error.
        let detail = &problem.detail;
        problem.errors.retain(|error| *detail != format!("{}: {}", error.field, error.message));
    }

    pub(crate) fn warn(&self, progress: &Progress, warnings: &[String]) {
        for warning in warnings {
            progress.say(&format!("warning: {}", self.name(warning)));
        }
    }
}

fn shown(path: &Path) -> String {
    if is_stdin(path) { STDIN.to_owned() } else { path.display().to_string() }
}

pub(crate) fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

fn document(path: &Path) -> Result<UserDataIn, Failure> {
    let bytes = if is_stdin(path) {
        files::read_input(path, files::SMALL_MIB).map_err(|source| Failure::Io { what: "stdin", source })?
    } else {
        read(path)?
    };
    user_data(bytes).map_err(|why| Failure::Usage(format!("{}: {why}", shown(path))))
}

/// Takes user-data or a network-config from the user. A private key may be given by mistake, and must not be sent.
pub(crate) fn user_data(bytes: Vec<u8>) -> Result<UserDataIn, String> {
    private_key::refuse(&bytes)?;
    UserDataIn::new(bytes).map_err(|error| error.to_string())
}

/// Returns none for an empty document.
pub(crate) fn filled(document: UserDataIn) -> Option<UserDataIn> {
    (!document.0.as_bytes().is_empty()).then_some(document)
}

pub(crate) fn ssh_keys(paths: &[PathBuf]) -> Result<Vec<String>, Failure> {
    let mut keys = Vec::new();
    for path in paths {
        let text = read_text(path)?;
        let text = unix_lines(&text);
        keys.extend(public_keys(&text).map_err(|error| refused(path, &text, error))?);
    }
    Ok(keys)
}

/// Why a file has no usable SSH keys, and how to get some.
fn refused(path: &Path, text: &str, error: SshKeyError) -> Failure {
    let shown = path.display();
    let puttygen = "PuTTYgen's field \"Public key for pasting into OpenSSH authorized_keys file\"";
    Failure::Usage(match error {
        SshKeyError::Private if text.contains("PuTTY-User-Key-File") => {
            format!("{shown} is a private key; save the public one from {puttygen}")
        }
        SshKeyError::Private if text.lines().any(is_public_key) => {
            format!("{shown} contains a private key; give a file with only public keys")
        }
        SshKeyError::Private => format!("{shown} is a private key; the public one is probably {shown}.pub"),
        SshKeyError::Empty => format!("{shown}: {error}"),
        SshKeyError::NotAKey(_) | SshKeyError::Incomplete(_) => {
            // The formats of RFC 8017 and RFC 5280 need an option.
            let options = [("BEGIN RSA PUBLIC KEY", "-m PEM "), ("BEGIN PUBLIC KEY", "-m PKCS8 ")];
            let format = options.into_iter().find(|(mark, _)| text.contains(mark)).map_or("", |(_, option)| option);
            format!("{shown}: {error}; convert it with ssh-keygen -i {format}-f FILE, or copy it from {puttygen}")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum as _;
    use waifud_api::problem::ProblemCode;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIObQF0q3CvKNguaAdeDzcJvwHosivEDPnI2txZSL0nsn me@laptop";

    fn keys_in(content: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content).unwrap();
        let shown = file.path().display().to_string();
        ssh_keys(&[file.path().to_owned()]).map_err(|failure| failure.to_string().replace(&shown, "FILE"))
    }

    #[test]
    fn ssh_keys_are_read_as_editors_save_them() {
        let utf16: Vec<u8> = [0xff, 0xfe].into_iter().chain(KEY.encode_utf16().flat_map(u16::to_le_bytes)).collect();
        for content in [format!("\u{feff}{KEY}\r\n").into_bytes(), utf16, format!("# mine\r\r{KEY}\r").into_bytes()] {
            assert_eq!(keys_in(content), Ok(vec![KEY.to_owned()]));
        }
    }

    #[test]
    fn private_keys_are_never_sent() {
        for (content, wanted) in [
            (
                "-----BEGIN OPENSSH PRIVATE KEY-----\n".to_owned(),
                "is a private key; the public one is probably FILE.pub",
            ),
            (format!("{KEY}\n-----BEGIN PRIVATE KEY-----\n"), "contains a private key; give a file with only"),
            ("PuTTY-User-Key-File-3: ssh-ed25519\n".to_owned(), "is a private key; save the public one from PuTTYgen"),
        ] {
            let error = keys_in(&content).unwrap_err();
            assert!(error.starts_with(&format!("FILE {wanted}")), "{error}");
            assert!(user_data(content.into_bytes()).is_err(), "it may be given as user-data by mistake");
        }
        for document in [
            "#cloud-config\nssh_keys:\n  rsa_private: |\n    -----BEGIN RSA PRIVATE KEY-----\n",
            "#!/bin/sh\ncat > key <<E\n-----BEGIN RSA PRIVATE KEY-----\nE\n",
            "machine:\n  key: |\n    -----BEGIN RSA PRIVATE KEY-----\n",
        ] {
            assert!(user_data(document.into()).is_ok(), "{document}");
        }
    }

    #[test]
    fn other_key_formats_name_the_conversion() {
        for (content, line, command) in [
            ("ssh-rsa AAAAB3NzaC1y\nc2EAAAADAQAB\n", "line 1: this key is not complete", "ssh-keygen -i -f FILE"),
            ("\n1024 35 1234 me\n", "line 2 is no public key", "ssh-keygen -i -f FILE"),
            ("-----BEGIN PUBLIC KEY-----\nMIIB\n", "line 1 is no public key", "ssh-keygen -i -m PKCS8 -f FILE"),
        ] {
            let error = keys_in(content).unwrap_err();
            assert!(error.starts_with(&format!("FILE: {line}")) && error.contains(command), "{error}");
        }
        assert_eq!(keys_in("\n"), Err("FILE: it contains no SSH key".to_owned()));
    }

    #[test]
    fn server_messages_name_the_user_s_file() {
        let mut sources = Sources::default();
        sources.note("user_data", "web.yaml".to_owned());
        sources.note("network_config", "stdin".to_owned());
        for (words, named) in [
            ("user_data: line 3: it is odd", "web.yaml: line 3: it is odd"),
            ("user-data, line 3: it is odd", "web.yaml: line 3: it is odd"),
            ("network_config: line 1: it is odd", "stdin: line 1: it is odd"),
            ("user_data_x: line 3", "user_data_x: line 3"),
            ("no name", "no name"),
        ] {
            assert_eq!(sources.name(words), named);
        }
        let problem =
            Problem::new(ProblemCode::Invalid, "the documents are not valid").with_field("user_data", "line 3");
        let blamed = sources.name_files(Failure::Client(ClientError::Problem(Box::new(problem))));
        assert!(crate::exit::render(&blamed, false).contains("  web.yaml: line 3"));
        let twice =
            Problem::new(ProblemCode::Invalid, "user_data: line 3: no YAML").with_field("user_data", "line 3: no YAML");
        let blamed = sources.name_files(Failure::Client(ClientError::Problem(Box::new(twice))));
        assert_eq!(crate::exit::render(&blamed, false), "error: web.yaml: line 3: no YAML [invalid]\n");
    }

    #[test]
    fn option_values_match_the_api() {
        for (value, word) in Datasource::ALL {
            assert_eq!(Datasource::from(DatasourceArg::from_str(word, false).unwrap()), *value);
        }
        assert_eq!(DatasourceArg::from_str("openstack", false), Ok(DatasourceArg::OpenStack));
        for (value, word) in Imds::ALL {
            assert_eq!(Imds::from(ImdsArg::from_str(word, false).unwrap()), *value);
        }
    }
}
