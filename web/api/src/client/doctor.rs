//! The calls for a node's self-check.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{doctor::NodeReport, paths};
use reqwest::Method;
use waifud_model::name::NodeName;

impl Client {
    /// Runs a node's self-check and returns its findings.
    ///
    /// As every call: see [`ClientError`]. A silent node is reported as a problem.
    pub async fn node_doctor(&self, name: &NodeName) -> Result<Answer<NodeReport>, ClientError> {
        self.get(paths::node(paths::NODE_DOCTOR, name)).await
    }

    /// The drives and arrays of all hosts that answer.
    pub async fn drives(&self) -> Result<Answer<Vec<crate::drive::Drive>>, ClientError> {
        self.get(paths::DRIVES.to_owned()).await
    }

    /// Acknowledges the present warnings of a node's check, or with `false` lets them count again.
    pub async fn acknowledge(&self, node: &NodeName, check: &str, is_known: bool) -> Result<Answer<()>, ClientError> {
        let path = paths::on_node(paths::NODE_ACKNOWLEDGED, node, check);
        let method = if is_known { Method::PUT } else { Method::DELETE };
        self.acknowledged(self.write(method, path, Body::Empty, &IdempotencyKey::random())).await
    }
}
