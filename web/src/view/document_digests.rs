//! The digests of guests' documents for callers who may not read the documents.
//!
//! With the digest of a document, guesses of a secret in it could be tested elsewhere. So these callers get a keyed
//! digest. It is the same on all nodes and changes with the document, but two VMs with the same document have different
//! ones.

use super::event::DocumentAccess;
use crate::{caller::Caller, problem::Failure};
use waifud_api::{user_data::UserDataInfo, vm::Vm};
use waifud_consensus::{
    Handle,
    state::{ReadError, View},
};
use waifud_model::digest::Blake3;

#[derive(Clone)]
pub(crate) struct DigestKey([u8; 32]);

impl std::fmt::Debug for DigestKey {
    /// Leaves out the key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DigestKey")
    }
}

impl DigestKey {
    /// Derives the key from that of the nodes' CA, which all nodes have and no client can read. If the CA is replaced,
    /// the digests change.
    pub(crate) fn read(view: &View<'_>) -> Result<Self, ReadError> {
        let secret = view.cluster()?.map(|cluster| cluster.ca_key).unwrap_or_default();
        Ok(Self(blake3::derive_key("waifud 2025 document digests for viewers", &secret)))
    }

    pub(crate) fn digest(&self, secret: &[u8]) -> Blake3 {
        Blake3(*blake3::keyed_hash(&self.0, secret).as_bytes())
    }

    /// Replaces the digests of the VM's documents.
    pub(super) fn hide(&self, vm: &mut Vm) {
        let id = vm.id;
        for (field, info) in [("user_data", &mut vm.user_data), ("network_config", &mut vm.network_config)] {
            if let Some(UserDataInfo { digest, keyed, .. }) = info {
                let mut hasher = blake3::Hasher::new_keyed(&self.0);
                // The id and the digest have a fixed length, so different input never looks the same.
                hasher.update(id.as_bytes()).update(&digest.0).update(field.as_bytes());
                *digest = Blake3(*hasher.finalize().as_bytes());
                *keyed = true;
            }
        }
    }
}

/// Replaces the digests of the VM's documents, unless the caller may read the documents.
pub(crate) async fn hide(consensus: &Handle, caller: &Caller, vm: &mut Vm) -> Result<(), Failure> {
    if !DocumentAccess::of(caller).of_vms() {
        consensus.read(DigestKey::read).await?.hide(vm);
    }
    Ok(())
}
