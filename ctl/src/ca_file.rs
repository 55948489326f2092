//! The file with the CAs that a context trusts, as `login` writes it. It follows the cluster when that replaces its CA for
//! HTTPS.
//!
//! A node announces its CAs in its answers. An answer arrives only after the present file has verified the node, so the
//! announcement is as trustworthy as the file.

use crate::exit::Failure;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use std::path::Path;
use waifud_common::{files, text::decode_lossy};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// The first line of a file that was updated. A file with several certificates and without this line was put together by
/// the user.
const UPDATED: &str = "# waifuctl updates this file when the cluster replaces its CA";

/// A certificate (DER) as PEM.
pub(crate) fn pem(certificate: &[u8]) -> String {
    let text = BASE64_STANDARD.encode(certificate);
    let mut pem = format!("{BEGIN}\n");
    for (n, c) in text.chars().enumerate() {
        // RFC 7468: 64 characters a line.
        if n > 0 && n % 64 == 0 {
            pem.push('\n');
        }
        pem.push(c);
    }
    pem + "\n" + END + "\n"
}

/// Stores the CAs that a node has announced. Returns false if the file stays as it is.
pub(crate) fn update(path: &Path, announced: &[Vec<u8>]) -> Result<bool, Failure> {
    let failed = |source| Failure::File { path: path.display().to_string(), source };
    // The text around certificates may be in any encoding.
    let present = std::fs::read(path).map_err(failed)?;
    let Some(new) = updated(&decode_lossy(&present), announced) else { return Ok(false) };
    files::replace(path, new.as_bytes()).map_err(failed)?;
    Ok(true)
}

fn updated(present: &str, announced: &[Vec<u8>]) -> Option<String> {
    let known = bodies(present);
    let wanted: Vec<_> = announced.iter().map(|certificate| BASE64_STANDARD.encode(certificate)).collect();
    let is_of_user = known.len() != 1 && !present.starts_with(UPDATED);
    if is_of_user || wanted.is_empty() || known == wanted {
        return None;
    }
    let certificates: String = announced.iter().map(|certificate| pem(certificate)).collect();
    Some(format!("{UPDATED}\n{certificates}"))
}

fn bodies(pem: &str) -> Vec<String> {
    let parts = pem.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
    parts.map(|(body, _)| body.split_whitespace().collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_follows_the_announced_cas() {
        let [old, new] = [vec![1; 100], vec![2; 100]];
        let at_login = pem(&old);
        assert_eq!(updated(&at_login, std::slice::from_ref(&old)), None);
        let both = updated(&at_login, &[old.clone(), new.clone()]).unwrap();
        assert_eq!(bodies(&both).len(), 2);
        assert_eq!(updated(&both, &[old, new.clone()]), None);
        let after = updated(&both, std::slice::from_ref(&new)).unwrap();
        assert_eq!(bodies(&after), bodies(&pem(&new)));
    }

    #[test]
    fn file_that_the_user_put_together_stays() {
        let present = pem(b"operator") + &pem(b"cluster");
        assert_eq!(updated(&present, &[b"new".to_vec()]), None);
        assert_eq!(updated(&pem(b"cluster"), &[]), None);
    }
}
