//! Determines the API endpoint, token and CA: from the options, the environment, the context, or the local socket, in this order.
//!
//! A context's token and CA must only be used for the context's own endpoints. For another endpoint, the user has to give its token.

use crate::{
    exit::Failure,
    options::{Consistency, Global},
    private_key,
    settings::{ContextName, SavedContext, Settings, config_dir},
};
use std::{
    env,
    fs::File,
    path::{Path, PathBuf},
};
use waifud_api::{
    client::{Client, ClientError, Config, Endpoint},
    exit::Exit,
};
use waifud_common::{
    files,
    text::{decode, decode_lossy},
};

/// The endpoints, and the credentials for them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// The endpoints, in the order in which they are tried.
    pub(crate) endpoints: Vec<Endpoint>,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    pub(crate) context: Option<ContextName>,
    pub(crate) jump: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Environment {
    pub(crate) host: Option<String>,
    pub(crate) context: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) token: Option<String>,
    pub(crate) ca_file: Option<PathBuf>,
}

impl Environment {
    /// Reads the variables. Empty ones are ignored.
    pub(crate) fn read() -> Self {
        let text = |name: &str| env::var(name).ok().filter(|value| !value.trim().is_empty());
        let path = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        Self {
            host: text("WAIFU_HOST"),
            context: text("WAIFU_CONTEXT"),
            token_file: path("WAIFU_TOKEN_FILE"),
            token: text("WAIFU_TOKEN").map(|token| token.trim().to_owned()),
            ca_file: path("WAIFU_CA_FILE"),
        }
    }
}

impl Target {
    /// Combines options, environment and configuration, in this order of precedence.
    pub(crate) fn of(global: &Global, environment: &Environment, settings: &Settings) -> Result<Self, Failure> {
        let named = |name: &ContextName| settings.place(name).map(|place| Self::at(name, place));
        let listed = |list: &str| {
            let endpoints = Endpoint::parse_list(list).map_err(|e| Failure::Usage(e.to_string()))?;
            Ok(Self { endpoints, token_file: None, ca_file: None, context: None, jump: None })
        };
        let mut target = match (&global.host, &global.context, &environment.host, &environment.context) {
            (Some(list), ..) if !list.is_empty() => listed(list),
            (_, Some(name), ..) => named(name),
            (_, _, Some(list), _) => listed(list),
            (_, _, _, Some(name)) => {
                named(&name.parse().map_err(|why| Failure::Usage(format!("WAIFU_CONTEXT: {why}")))?)
            }
            _ => match &settings.current {
                Some(name) => named(name),
                None => listed(&Endpoint::local().to_string()),
            },
        }?;
        let given = |option: &Option<PathBuf>, variable: &Option<PathBuf>| option.clone().or_else(|| variable.clone());
        target.token_file = given(&global.token_file, &environment.token_file).or(target.token_file);
        target.ca_file = given(&global.ca_file, &environment.ca_file).or(target.ca_file);
        Ok(target)
    }

    fn at(name: &ContextName, place: &SavedContext) -> Self {
        Self {
            endpoints: place.hosts.iter().map(|host| host.0.clone()).collect(),
            token_file: place.token_file.clone(),
            ca_file: place.ca_file.clone(),
            context: Some(name.clone()),
            jump: place.jump.clone(),
        }
    }

    /// The context's CA file, if it is used and `login` wrote it.
    pub(crate) fn kept_ca_file(&self, settings: &Settings) -> Option<&Path> {
        let file = self.ca_file.as_deref()?;
        let place = settings.contexts.get(self.context.as_ref()?)?;
        let is_kept = place.ca_file.as_deref() == Some(file) && file.parent() == config_dir().as_deref();
        is_kept.then_some(file)
    }

    /// The client's configuration. Reads the files.
    pub(crate) fn config(&self, global: &Global, environment: &Environment) -> Result<Config, Failure> {
        let mut config = Config::new(self.endpoints.clone());
        config.linearizable = global.consistency == Consistency::Linearizable;
        let named = global.token_file.is_some() || environment.token_file.is_some();
        config.token = match (&self.token_file, &environment.token) {
            // A token in the environment overrides the context's file, and a file given by option or variable overrides both.
            (Some(file), None) => Some(read_secret(file)?),
            (Some(file), Some(_)) if named => Some(read_secret(file)?),
            (_, token) => token.clone(),
        };
        config.ca_pem = self.ca_file.as_deref().map(read_pem).transpose()?;
        Ok(config)
    }

    /// Creates the client. Does not connect yet.
    pub(crate) fn client(&self, global: &Global, environment: &Environment) -> Result<Client, Failure> {
        Ok(Client::new(self.config(global, environment)?)?)
    }
}

/// Reads a small file of the user.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    File::open(path)
        .and_then(|file| files::read_limited(file, files::SMALL_MIB))
        .map_err(|source| Failure::File { path: path.display().to_string(), source })
}

/// Reads a text file of the user, in the encodings in which editors save it.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    let bytes = read(path)?;
    let text = decode(&bytes).map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?;
    Ok(text.into_owned())
}

/// Reads a token or a password that will be sent to a node.
pub(crate) fn read_secret(path: &Path) -> Result<String, Failure> {
    private_key::refuse_file(path)?;
    let bytes = read(path)?;
    let text = decode(&bytes).map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?;
    Ok(text.trim().to_owned())
}

/// Reads a file with PEM certificates. The text around the certificates may be in any encoding.
pub(crate) fn read_pem(path: &Path) -> Result<Vec<u8>, Failure> {
    Ok(decode_lossy(&read(path)?).into_owned().into_bytes())
}

/// Tests a client's endpoints and token. Returns the name of the node, which is empty for the role `user`.
pub(crate) async fn answering_node(client: &Client) -> Result<String, ClientError> {
    match client.cluster().await {
        Err(error) if error.exit() == Exit::NotAllowed => client.session().await.map(|_| String::new()),
        answer => answer.map(|answer| answer.value.answered_by.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Only {
        #[command(flatten)]
        global: Global,
    }

    fn target(line: &str, environment: &Environment) -> Target {
        let settings: Settings = toml::from_str(
            "current = \"home\"\n[contexts.home]\nhosts = [\"https://n1\"]\ntoken_file = \"/t\"\n\
             [contexts.work]\nhosts = [\"https://w1\", \"https://w2\"]\nca_file = \"/ca\"",
        )
        .unwrap();
        let Only { global } = Only::try_parse_from(line.split(' ')).unwrap();
        Target::of(&global, environment, &settings).unwrap()
    }

    #[test]
    fn text_files_of_windows_are_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16: Vec<u8> = "\u{feff}token\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [b"\xef\xbb\xbftoken\r\n".to_vec(), utf16] {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(read_text(file.path()).unwrap(), "token\r\n");
            assert_eq!(read_pem(file.path()).unwrap(), b"token\r\n");
        }
        std::fs::write(file.path(), b"a\nK\xe4se").unwrap();
        assert!(
            read_text(file.path()).unwrap_err().to_string().ends_with("line 2 is not UTF-8: save the file as UTF-8")
        );
        assert_eq!(read_pem(file.path()).unwrap(), "a\nK\u{fffd}se".as_bytes());
        std::fs::write(file.path(), b"a\0b\0").unwrap();
        assert!(read_secret(file.path()).unwrap_err().to_string().ends_with("save the file as UTF-8"));
    }

    #[test]
    fn large_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(2 << 20).unwrap();
        assert!(read(file.path()).is_err_and(|error| error.to_string().contains("limit of 1 MiB")));
    }

    fn shown(target: &Target) -> String {
        let list: Vec<_> = target.endpoints.iter().map(ToString::to_string).collect();
        format!("{} {:?} {:?}", list.join(","), target.token_file, target.ca_file)
    }

    #[test]
    fn options_override_environment_and_context() {
        let none = Environment::default();
        let host = Environment { host: Some("https://e1".to_owned()), ..none.clone() };
        let context = Environment { context: Some("work".to_owned()), ..none.clone() };
        for (line, environment, wanted) in [
            ("waifuctl", &none, r#"https://n1:7443 Some("/t") None"#),
            ("waifuctl --context work", &none, r#"https://w1:7443,https://w2:7443 None Some("/ca")"#),
            ("waifuctl --context work", &host, r#"https://w1:7443,https://w2:7443 None Some("/ca")"#),
            ("waifuctl", &context, r#"https://w1:7443,https://w2:7443 None Some("/ca")"#),
            // Another endpoint does not get the context's token.
            ("waifuctl", &host, "https://e1:7443 None None"),
            ("waifuctl -H https://o1 --token-file /o", &context, r#"https://o1:7443 Some("/o") None"#),
            ("waifuctl --ca-file /mine", &none, r#"https://n1:7443 Some("/t") Some("/mine")"#),
        ] {
            assert_eq!(shown(&target(line, environment)), wanted, "{line}");
        }
    }
}
