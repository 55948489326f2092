//! The reference model's rules for replacing the cluster's CAs.

use super::{Reference, bad};
use waifud_model::{
    ca::CertificateAuthority,
    command::Reply,
    event::{EventKind, Subject},
    reject::Reject,
};

impl Reference {
    pub(super) fn add_https_ca(&mut self, new: &CertificateAuthority) -> Result<Reply, Reject> {
        if new.certificate.is_empty() {
            return Err(bad("certificate"));
        }
        self.state.https_cas.truncate(1);
        self.state.https_cas.push(new.clone());
        Ok(self.done(Subject::Cluster, EventKind::Changed))
    }

    pub(super) fn replace_node_ca(&mut self, new: &CertificateAuthority) -> Result<Reply, Reject> {
        if new.certificate.is_empty() {
            return Err(bad("certificate"));
        }
        for token in std::mem::take(&mut self.state.join_tokens).into_keys() {
            self.event(Subject::Token(token), EventKind::Deleted);
        }
        let cluster = self.state.cluster.as_mut().unwrap();
        (cluster.ca_cert, cluster.ca_key) = (new.certificate.clone(), new.key.clone());
        Ok(self.done(Subject::Cluster, EventKind::Changed))
    }

    pub(super) fn retire_https_ca(&mut self) -> Result<Reply, Reject> {
        if self.state.https_cas.len() < 2 {
            return Err(bad("ca"));
        }
        self.state.https_cas.remove(0);
        Ok(self.done(Subject::Cluster, EventKind::Changed))
    }
}
