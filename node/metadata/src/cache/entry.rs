//! The cache entry of one VM: its contents, its format in Redis, and how it is authenticated.
//!
//! ```text
//!   waifud:<cluster id>:ci:<vm id>   hash   vm ip generation instance expires config user-data mac
//!   waifud:<cluster id>:ip:<ip>      string the VM's id, to find the above
//! ```
//!
//! `mac` is BLAKE3, keyed with a key that is derived from the cluster's secret, over all other fields and the
//! cluster's id, each prefixed with its length. So an attacker who can write to Redis can remove entries, or restore
//! an older one until it expires, but cannot forge one. To avoid using an older entry, the reader has to specify the
//! generation it needs.

use blake3::Hash;
use parking_lot::RwLock;
use std::{collections::HashMap, net::Ipv4Addr, str::FromStr, sync::Arc};
use waifud_cloudinit::{Documents, Instance};
use waifud_model::ids::{ClusterId, Generation, VmId};

/// Separates this key from other keys that are derived from the cluster's secret.
const CONTEXT: &str = "waifud shared cache of rendered cloud-config, version 1";

/// The hash's fields, in the order in which they are authenticated. The last is the MAC itself.
pub(super) const FIELDS: [&str; 8] = ["vm", "ip", "generation", "instance", "expires", "config", "user-data", "mac"];

/// The cloud-config of one VM, as rendered by its owner.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    pub vm: VmId,
    pub ip: Ipv4Addr,
    /// The generation of the specification that this was rendered from.
    pub generation: Generation,
    /// The `instance` number of the VM that it is for.
    pub instance: u32,
    /// The [`Instance`] as JSON, from which all documents are rendered.
    pub config: String,
    /// The user-data as the guest gets it, for operators and their tools.
    pub user_data: Vec<u8>,
}

/// Shows the owner but not the contents, because user-data contains secrets.
impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Entry({}, {}, generation {}, {} bytes)", self.vm, self.ip, self.generation, self.size())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    /// The instance could not be converted to or from JSON. For an entry that was read, the only possible cause is
    /// that another release of waifud wrote it.
    #[error("the cached configuration of a VM could not be parsed")]
    Config(#[source] serde_json::Error),
    #[error("the cached entry has no usable field `{0}`")]
    Field(&'static str),
    #[error("the cached entry was not written by a node of this cluster")]
    Forged,
}

impl Entry {
    pub fn of(instance: &Instance, generation: Generation) -> Result<Self, EntryError> {
        let documents = Documents::render(instance);
        Ok(Self {
            vm: instance.id,
            ip: instance.ip,
            generation,
            instance: instance.instance,
            config: serde_json::to_string(instance).map_err(EntryError::Config)?,
            user_data: documents.nocloud("/user-data").map(|document| document.bytes().to_vec()).unwrap_or_default(),
        })
    }

    /// The instance, to render documents from. Fails if another release wrote it in an incompatible format.
    pub fn to_instance(&self) -> Result<Instance, EntryError> {
        serde_json::from_str(&self.config).map_err(EntryError::Config)
    }

    /// The size of the large fields, in bytes.
    pub(super) fn size(&self) -> usize {
        self.config.len() + self.user_data.len()
    }
}

/// Creates the keys of one cluster's entries, and signs and verifies the entries.
#[derive(Clone)]
pub(super) struct Seal {
    cluster: ClusterId,
    /// Shared by all clones.
    key: Arc<RwLock<[u8; 32]>>,
}

impl Seal {
    pub(super) fn new(cluster: ClusterId, secret: &[u8]) -> Self {
        Self { cluster, key: Arc::new(RwLock::new(blake3::derive_key(CONTEXT, secret))) }
    }

    /// Replaces the secret, also in all clones.
    pub(super) fn use_secret(&self, secret: &[u8]) {
        *self.key.write() = blake3::derive_key(CONTEXT, secret);
    }

    pub(super) fn vm_key(&self, vm: VmId) -> String {
        format!("waifud:{}:ci:{vm}", self.cluster)
    }

    pub(super) fn ip_key(&self, ip: Ipv4Addr) -> String {
        format!("waifud:{}:ip:{ip}", self.cluster)
    }

    /// All fields of an entry that expires at `expires` (seconds since 1970), in the order of [`FIELDS`].
    pub(super) fn write(&self, entry: &Entry, expires: u64) -> [Vec<u8>; 8] {
        let mut fields = [
            entry.vm.to_string().into_bytes(),
            entry.ip.to_string().into_bytes(),
            entry.generation.to_string().into_bytes(),
            entry.instance.to_string().into_bytes(),
            expires.to_string().into_bytes(),
            entry.config.clone().into_bytes(),
            entry.user_data.clone(),
            Vec::new(),
        ];
        fields[7] = self.mac(&fields[..7]).to_hex().as_bytes().to_vec();
        fields
    }

    /// The entry in these fields; none if it expired before `now`, even if Redis still returns it.
    pub(super) fn read(&self, fields: &[Option<Vec<u8>>], now: u64) -> Result<Option<Entry>, EntryError> {
        let named: HashMap<&str, &Vec<u8>> =
            FIELDS.iter().copied().zip(fields).filter_map(|(name, field)| Some((name, field.as_ref()?))).collect();
        if named.is_empty() {
            return Ok(None);
        }
        let mut present = Vec::with_capacity(FIELDS.len());
        for name in FIELDS {
            present.push(named.get(name).ok_or(EntryError::Field(name))?.as_slice());
        }
        // Do not parse anything before it is authenticated.
        let mac = std::str::from_utf8(present[7]).ok().and_then(|text| Hash::from_hex(text).ok());
        if mac != Some(self.mac(&present[..7])) {
            return Err(EntryError::Forged);
        }
        if parsed::<u64>(present[4], "expires")? <= now {
            return Ok(None);
        }
        Ok(Some(Entry {
            vm: parsed(present[0], "vm")?,
            ip: parsed(present[1], "ip")?,
            generation: Generation(parsed(present[2], "generation")?),
            instance: parsed(present[3], "instance")?,
            config: parsed(present[5], "config")?,
            user_data: present[6].to_vec(),
        }))
    }

    fn mac(&self, fields: &[impl AsRef<[u8]>]) -> Hash {
        let key = *self.key.read();
        let mut hasher = blake3::Hasher::new_keyed(&key);
        let cluster = self.cluster.to_string();
        for field in std::iter::once(cluster.as_bytes()).chain(fields.iter().map(AsRef::as_ref)) {
            hasher.update(&u64::try_from(field.len()).unwrap_or(u64::MAX).to_be_bytes());
            hasher.update(field);
        }
        hasher.finalize()
    }
}

fn parsed<T: FromStr>(bytes: &[u8], name: &'static str) -> Result<T, EntryError> {
    std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok()).ok_or(EntryError::Field(name))
}
