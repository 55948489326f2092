//! The value of the header [`CAS`](crate::headers::CAS), from which clients learn that the cluster replaces its CA for
//! HTTPS.

use base64::{Engine as _, prelude::BASE64_STANDARD};

/// The header's value for these certificates, DER.
pub fn to_header(certificates: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let texts: Vec<_> = certificates.into_iter().map(|certificate| BASE64_STANDARD.encode(certificate)).collect();
    texts.join(",")
}

/// The certificates in the header's value, DER. None if it cannot be parsed.
pub fn from_header(value: &str) -> Option<Vec<Vec<u8>>> {
    value.split(',').map(|text| BASE64_STANDARD.decode(text).ok().filter(|der| !der.is_empty())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_survive_the_header() {
        let certificates = vec![b"first".to_vec(), b"second".to_vec()];
        assert_eq!(from_header(&to_header(&certificates)), Some(certificates));
        for bad in ["", ",", "Zmlyc3Q=,", "?"] {
            assert_eq!(from_header(bad), None, "{bad:?}");
        }
    }
}
