//! restic's encryption: a random nonce, the text in AES-256-CTR, and a Poly1305-AES tag.

use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, aead::AeadInPlace};

use crate::{BackupError, Result};

const NONCE: usize = 16;
const TAG: usize = 16;

/// How many bytes longer encryption makes a text.
pub(crate) const OVERHEAD: usize = NONCE + TAG;

/// A master key: 32 bytes for encryption, then `k` and `r` of the tag.
#[derive(Clone)]
pub(crate) struct Cipher(pub(crate) [u8; 64]);

impl Cipher {
    pub(crate) fn seal(&self, text: &[u8]) -> Result<Vec<u8>> {
        let nonce: [u8; NONCE] = rand::random();
        let mut sealed = Vec::with_capacity(text.len() + OVERHEAD);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(text);
        let tag = Aes256CtrPoly1305Aes::new(self.0.as_slice().into())
            .encrypt_in_place_detached(&nonce.into(), &[], &mut sealed[NONCE..])
            .map_err(|_| BackupError::Other("the data could not be encrypted".to_owned()))?;
        sealed.extend_from_slice(&tag);
        Ok(sealed)
    }

    /// Returns none if `sealed` was changed or is from another key.
    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_at_checked(NONCE)?;
        let (text, tag) = rest.split_at(rest.len().checked_sub(TAG)?);
        let mut text = text.to_vec();
        let cipher = Aes256CtrPoly1305Aes::new(self.0.as_slice().into());
        cipher.decrypt_in_place_detached(nonce.into(), &[], &mut text, tag.into()).ok()?;
        Some(text)
    }
}
