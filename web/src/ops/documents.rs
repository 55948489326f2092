//! Checks cloud-init documents before they are stored. Otherwise a mistake would only be noticed in a guest that
//! rejects every login.
//!
//! The result is a list of warnings, or the first error, with line numbers. Neither answers nor logs may repeat the
//! documents' content, because it may contain secrets.

use crate::{problem::Failure, request::extract::Unchecked};
use waifud_cloudinit::user_data::{CheckError, Warning, check, check_network_config};
use waifud_model::cloud_init::{
    CloudInit, Contradiction, UserData,
    ssh_keys::{has_private_key, is_public_key},
};

/// The remedy for an invalid document. The message before it describes the mistake.
const REMEDY: &str = "correct the document and send it again; with --dry-run (dry_run) it is only checked";

/// The same for a document that the caller can insist on.
const CHECK_REMEDY: &str =
    "correct the document and send it again, or store it as it is with --unchecked (Waifu-Unchecked: true)";

/// The same for the cluster's defaults, which have no dry run.
const DEFAULTS_REMEDY: &str = "correct the document and send it again; nothing was changed";

/// Checks the cloud-init settings of a VM. An error in a document is only a warning if the caller insists, or if the
/// VM has this document already: it must not prevent other changes.
pub(super) fn of_vm(
    settings: &CloudInit,
    stored: Option<&CloudInit>,
    Unchecked(unchecked): Unchecked,
) -> Result<Vec<String>, Failure> {
    // The state machine checks this too, but a dry run does not reach it.
    if let Err(Contradiction { field, why }) = settings.check() {
        return Err(Failure::Document { field, why, remedy: REMEDY });
    }
    let CloudInit { user_data, network_config, ssh_keys, .. } = settings;
    let tolerate = |checked, is_stored: bool| match checked {
        Err(Failure::Document { field, why, .. }) if unchecked || is_stored => Ok(vec![format!("{field}: {why}")]),
        other => other,
    };
    let checked =
        examine("user_data", user_data.as_ref().filter(|_| settings.answer_file().is_none()), user, CHECK_REMEDY);
    let mut warnings = tolerate(checked, stored.is_some_and(|stored| stored.user_data == *user_data))?;
    let checked = examine("network_config", network_config.as_ref(), check_network_config, CHECK_REMEDY);
    warnings.extend(tolerate(checked, stored.is_some_and(|stored| stored.network_config == *network_config))?);
    warnings.extend(keys(ssh_keys)?);
    Ok(warnings)
}

/// Checks the SSH keys of a VM. Everybody who may see the VM sees its keys, so a private one must not be stored, and is
/// not repeated here. Anything else that is no key only causes a warning, because programs for 0.4.0 may send it.
fn keys(keys: &[String]) -> Result<Vec<String>, Failure> {
    if let Some(index) = keys.iter().position(|key| has_private_key(key)) {
        let why = format!("key {} is a private key, or a part of one; it was not stored", index + 1);
        let remedy = "send the public key; if others could read the request, replace the private one";
        return Err(Failure::Document { field: "ssh_keys", why, remedy });
    }
    let wrong = (1..).zip(keys).filter(|(_, key)| !is_public_key(key)).map(|(number, _)| {
        format!("ssh_keys: key {number} is no complete public key in OpenSSH's format, so guests ignore it")
    });
    Ok(wrong.collect())
}

/// Checks the cloud-init defaults of the cluster. Vendor-data has the same formats as user-data.
pub(super) fn of_cluster(user_data: Option<&UserData>, vendor_data: Option<&UserData>) -> Result<Vec<String>, Failure> {
    let mut warnings = examine("user_data", user_data, user, DEFAULTS_REMEDY)?;
    warnings.extend(examine("vendor_data", vendor_data, user, DEFAULTS_REMEDY)?);
    Ok(warnings)
}

fn user(bytes: &[u8]) -> Result<Vec<Warning>, CheckError> {
    check(bytes).map(|checked| checked.warnings)
}

fn examine(
    field: &'static str,
    document: Option<&UserData>,
    check: impl FnOnce(&[u8]) -> Result<Vec<Warning>, CheckError>,
    remedy: &'static str,
) -> Result<Vec<String>, Failure> {
    let Some(document) = document else { return Ok(Vec::new()) };
    let warnings =
        check(document.as_bytes()).map_err(|error| Failure::Document { field, why: error.to_string(), remedy })?;
    let output = |Warning { line, message }: Warning| match line {
        Some(line) => format!("{field}: line {line}: {message}"),
        None => format!("{field}: {message}"),
    };
    Ok(warnings.into_iter().map(output).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_keys(keys: &[&str]) -> Result<Vec<String>, Failure> {
        of_vm(
            &CloudInit { ssh_keys: keys.iter().map(|key| (*key).to_owned()).collect(), ..CloudInit::default() },
            None,
            Unchecked(true),
        )
    }

    #[test]
    fn private_keys_are_refused_without_repeating_them() {
        let putty = ["PuTTY-User-Key-File-3: ssh-ed25519", "Private-Lines: 1", "AAAAIsecret"];
        for keys in [&putty[..], &["ssh-ed25519 AAAA me", "-----BEGIN RSA PRIVATE KEY-----\nsecret"]] {
            let Err(Failure::Document { field, why, .. }) = with_keys(keys) else { panic!("{keys:?}") };
            assert_eq!(field, "ssh_keys");
            assert!(why.contains("is a private key") && !why.contains("secret"), "{why}");
        }
    }

    #[test]
    fn incomplete_keys_cause_warnings() {
        let good = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIObQF0q3CvKNguaAdeDzcJvwHosivEDPnI2txZSL0nsn me@laptop";
        assert_eq!(with_keys(&[good]).unwrap(), [""; 0]);
        let warnings = with_keys(&[good, "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 me"]).unwrap();
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].starts_with("ssh_keys: key 2 is no complete public key"), "{warnings:?}");
    }
}
