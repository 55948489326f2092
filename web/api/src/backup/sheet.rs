//! The recovery sheet: everything that is needed to read a backup target without the cluster.
//!
//! Its text is a shell script that sets restic's variables, so people, `waifuctl`, `waifud` and restic can all use it.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};
use utoipa::ToSchema;
use waifud_common::nfs;
use waifud_common::text::unix_lines;
use waifud_model::backup::Access;

const LOCATION: &str = "RESTIC_REPOSITORY";
const PASSWORD: &str = "RESTIC_PASSWORD";
const S3_CREDENTIALS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const REST_CREDENTIALS: [&str; 2] = ["RESTIC_REST_USERNAME", "RESTIC_REST_PASSWORD"];
const REGION: &str = "AWS_DEFAULT_REGION";
const CA: &str = "WAIFUD_BACKUP_CA";

const HEAD: &str = "\
# Recovery sheet for backups of waifud. Keep it outside the cluster: without it, the backups cannot be read.
# Anyone who has it can read them.
#
# Restore the cluster:        waifud restore THIS-FILE
# Restore VMs in a new one:   waifuctl backup target add NAME --sheet THIS-FILE; waifuctl backup restore --lost
# Restore without waifud:     . ./THIS-FILE; restic dump --host VM latest root.raw > root.raw
";

/// See the module.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoverySheet {
    /// An absolute path, `nfs:SERVER:/PATH`, `s3:https://HOST/BUCKET[/PREFIX]` or `rest:https://HOST[:PORT]/PATH`.
    pub location: String,
    /// The password of the repository.
    #[serde(default)]
    pub password: String,
    /// The access key for S3, or the user of a REST server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The secret key, or that user's password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The region of S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The certificate of the server's CA, as PEM, if the nodes do not trust it already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// Why a text is not a recovery sheet. It never quotes the text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SheetError {
    /// A variable is missing.
    #[error("this is no recovery sheet: it does not set {0}")]
    Missing(&'static str),
    /// A value has no end.
    #[error("the recovery sheet is incomplete: a quote is not closed")]
    Quote,
}

impl fmt::Debug for RecoverySheet {
    /// Leaves out the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecoverySheet").field("location", &self.location).finish_non_exhaustive()
    }
}

impl From<Access> for RecoverySheet {
    fn from(Access { location, password, user, secret, region, ca }: Access) -> Self {
        Self { location, password, user, secret, region, ca }
    }
}

impl From<RecoverySheet> for Access {
    fn from(RecoverySheet { location, password, user, secret, region, ca }: RecoverySheet) -> Self {
        Self { location, password, user, secret, region, ca }
    }
}

fn credentials(location: &str) -> [&'static str; 2] {
    if location.starts_with("rest:") { REST_CREDENTIALS } else { S3_CREDENTIALS }
}

impl RecoverySheet {
    /// The text, with all secrets.
    pub fn text(&self) -> String {
        let [user, secret] = credentials(&self.location);
        let variables = [
            (LOCATION, Some(&self.location)),
            (PASSWORD, Some(&self.password)),
            (user, self.user.as_ref()),
            (secret, self.secret.as_ref()),
            (REGION, self.region.as_ref()),
            (CA, self.ca.as_ref()),
        ];
        // Not shlex: it also writes backslashes in double quotes, which `word` reads literally, here and in 0.4.0.
        let line = |(name, value): (&str, Option<&String>)| {
            Some(format!("export {name}='{}'\n", value?.replace('\'', r"'\''")))
        };
        let mount = format!("#   First mount the share, and give restic its directory {} with -r.\n", nfs::BACKUPS);
        let mount = if self.location.starts_with(nfs::LOCATION) { mount.as_str() } else { "" };
        HEAD.to_owned() + mount + &variables.into_iter().filter_map(line).collect::<String>()
    }
}

impl FromStr for RecoverySheet {
    type Err = SheetError;

    fn from_str(text: &str) -> Result<Self, SheetError> {
        // The first line shows whether an editor changed the line ends. If not, a CR is part of a value.
        let is_converted = text.split('\n').next().is_some_and(|first| first.contains('\r'));
        let variables = if is_converted { variables(&unix_lines(text)) } else { variables(text) }?;
        let get = |name: &str| variables.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.clone());
        let location = get(LOCATION).ok_or(SheetError::Missing(LOCATION))?;
        let password = get(PASSWORD).ok_or(SheetError::Missing(PASSWORD))?;
        let [user, secret] = credentials(&location).map(get);
        Ok(Self { location, password, user, secret, region: get(REGION), ca: get(CA) })
    }
}

/// The assignments in a shell script. Nothing is expanded.
fn variables(mut rest: &str) -> Result<Vec<(String, String)>, SheetError> {
    let mut found = Vec::new();
    while !rest.is_empty() {
        let line = rest.lines().next().unwrap_or_default();
        if let Some((name, _)) = line.split_once('=').filter(|_| !line.trim_start().starts_with('#')) {
            let (value, after) = word(&rest[name.len() + 1..])?;
            found.push((name.trim().trim_start_matches("export ").trim().to_owned(), value));
            rest = after;
        }
        rest = rest.split_once('\n').map_or("", |(_, next)| next);
    }
    Ok(found)
}

/// The first word of a text without its quotes, and what follows it.
fn word(text: &str) -> Result<(String, &str), SheetError> {
    let mut value = String::new();
    let mut quote = None;
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (None, '\'' | '"') => quote = Some(character),
            (None, '\\') => value.extend(characters.next().map(|(_, escaped)| escaped)),
            (None, _) if character.is_whitespace() => return Ok((value, &text[at..])),
            _ => value.push(character),
        }
    }
    if quote.is_some() { Err(SheetError::Quote) } else { Ok((value, "")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sheet() -> RecoverySheet {
        RecoverySheet {
            location: "s3:https://s3.example/bucket/a b".to_owned(),
            password: "it's \"$HOME\" \\ # ä".to_owned(),
            user: Some("key".to_owned()),
            secret: Some("a=b".to_owned()),
            region: None,
            ca: Some("-----BEGIN\nAA==\n-----END\n".to_owned()),
        }
    }

    #[test]
    fn sheet_is_read_back_with_any_line_end() {
        for end in ["\n", "\r\n", "\r"] {
            let text = sheet().text().replace('\n', end);
            assert_eq!(text.parse(), Ok(sheet()));
            assert_eq!(text.trim_end().parse(), Ok(sheet()));
        }
    }

    #[test]
    fn line_ends_in_a_password_are_kept() {
        let sheet = RecoverySheet { password: "a\r\nb\rc".to_owned(), ..sheet() };
        assert_eq!(sheet.text().parse(), Ok(sheet));
    }

    #[test]
    fn shell_reads_the_same_password() {
        let script = format!("{}printf %s \"${PASSWORD}\"", sheet().text());
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), sheet().password);
    }

    #[test]
    fn retyped_sheet_is_read_and_a_cut_one_refused() {
        let typed: RecoverySheet = " RESTIC_REPOSITORY=/mnt/b\nRESTIC_PASSWORD=\"a b\" # safe".parse().unwrap();
        assert_eq!((typed.location.as_str(), typed.password.as_str()), ("/mnt/b", "a b"));
        assert_eq!("RESTIC_REPOSITORY='/mnt".parse::<RecoverySheet>(), Err(SheetError::Quote));
        assert_eq!("RESTIC_REPOSITORY=/b".parse::<RecoverySheet>(), Err(SheetError::Missing(PASSWORD)));
    }
}
