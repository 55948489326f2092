//! The identity on disk. Certificate, CA and key are in one PEM file, so that they are always replaced together.
//!
//! ```text
//!   key.pem       the key for joining, kept so that a repeated join gives the same node
//!   identity.pem  this node's identity
//! ```

use super::{Identity, IdentityError, KeyError, NodeKey};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, pem::PemObject};
use std::{
    io,
    path::{Path, PathBuf},
};
use waifud_common::files;

/// Columns of base64 in PEM (RFC 7468, section 2).
const PEM_COLUMNS: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum DirError {
    #[error("{path} could not be {action}", path = path.display())]
    Io { path: PathBuf, action: &'static str, source: io::Error },
    #[error("{path} does not hold {missing}", path = path.display())]
    Incomplete { path: PathBuf, missing: &'static str },
    #[error("{path} does not hold an identity", path = path.display())]
    Identity { path: PathBuf, source: IdentityError },
    #[error("{path} does not hold a key", path = path.display())]
    Key { path: PathBuf, source: KeyError },
}

/// The directory with a node's identity. Its methods block; use them at start, join and renewal.
#[derive(Debug, Clone)]
pub struct IdentityDir {
    dir: PathBuf,
}

impl IdentityDir {
    /// Opens `dir`. If it does not exist, creates it with access for this user only.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, DirError> {
        let dir = dir.into();
        match files::private_dir(&dir) {
            Ok(()) => Ok(Self { dir }),
            Err(source) => Err(DirError::Io { path: dir, action: "written", source }),
        }
    }

    pub fn load(&self) -> Result<Option<Identity>, DirError> {
        read_identity(&self.current())
    }

    pub fn save(&self, identity: &Identity) -> Result<(), DirError> {
        write(&self.current(), to_pem(identity).as_bytes())
    }

    /// The key to join with: the one from an earlier attempt, or a new one, which is stored.
    pub fn join_key(&self) -> Result<NodeKey, DirError> {
        let path = self.dir.join("key.pem");
        let explain = |source| DirError::Key { path: path.clone(), source };
        if let Some(pem) = read(&path)? {
            let der = PrivatePkcs8KeyDer::from_pem_slice(&pem).map_err(|e| explain(e.into()))?;
            return NodeKey::from_der(der.secret_pkcs8_der()).map_err(explain);
        }
        let key = NodeKey::generate().map_err(explain)?;
        write(&path, key.to_pem().as_bytes())?;
        Ok(key)
    }

    fn current(&self) -> PathBuf {
        self.dir.join("identity.pem")
    }
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, DirError> {
    files::read(path).map_err(|source| DirError::Io { path: path.to_owned(), action: "read", source })
}

fn write(path: &Path, content: &[u8]) -> Result<(), DirError> {
    files::replace(path, content).map_err(|source| DirError::Io { path: path.to_owned(), action: "written", source })
}

fn read_identity(path: &Path) -> Result<Option<Identity>, DirError> {
    let Some(pem) = read(path)? else { return Ok(None) };
    let incomplete = |missing| DirError::Incomplete { path: path.to_owned(), missing };
    let explain = |source| DirError::Identity { path: path.to_owned(), source };
    let certificates: Vec<_> =
        CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>().map_err(|_| incomplete("certificates"))?;
    let [certificate, ca] = certificates.as_slice() else { return Err(incomplete("a certificate and its CA's")) };
    let key = PrivatePkcs8KeyDer::from_pem_slice(&pem).map_err(|e| explain(KeyError::from(e).into()))?;
    let key = NodeKey::from_der(key.secret_pkcs8_der()).map_err(|e| explain(e.into()))?;
    Identity::new(key, certificate, ca).map(Some).map_err(explain)
}

fn to_pem(identity: &Identity) -> String {
    let mut text: String = identity.certificates().map(|der| certificate_pem(der)).collect();
    text.push_str(&identity.key().to_pem());
    text
}

fn certificate_pem(der: &[u8]) -> String {
    let base64 = STANDARD.encode(der);
    let mut text = String::from("-----BEGIN CERTIFICATE-----\n");
    let mut rest = base64.as_str();
    while !rest.is_empty() {
        let (line, tail) = rest.split_at(rest.len().min(PEM_COLUMNS));
        text.push_str(line);
        text.push('\n');
        rest = tail;
    }
    text.push_str("-----END CERTIFICATE-----\n");
    text
}
