//! The calls that update hosts, reboot them and shut them down.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{
    paths,
    power::{HostPower, Reboot, RebootQuery, Shutdown, ShutdownQuery, UpdateQuery},
};
use reqwest::Method;
use waifud_model::name::NodeName;

impl Client {
    /// Whether a host needs a reboot, and allows one.
    pub async fn node_power(&self, name: &NodeName) -> Result<Answer<HostPower>, ClientError> {
        self.get(paths::node(paths::NODE_POWER, name)).await
    }

    /// Begins to reboot hosts in turn, or only plans that.
    pub async fn reboot_cluster(&self, wanted: &RebootQuery) -> Result<Answer<Reboot>, ClientError> {
        self.post(paths::queried(paths::CLUSTER_REBOOT, wanted), Body::Empty, &IdempotencyKey::random()).await
    }

    /// Begins to update hosts in turn, or only plans that.
    pub async fn update_cluster(&self, wanted: &UpdateQuery) -> Result<Answer<Reboot>, ClientError> {
        self.post(paths::queried(paths::CLUSTER_UPDATE, wanted), Body::Empty, &IdempotencyKey::random()).await
    }

    /// The last reboot or update.
    pub async fn cluster_reboot(&self) -> Result<Answer<Reboot>, ClientError> {
        self.get(paths::CLUSTER_REBOOT.to_owned()).await
    }

    /// Cancels it, and returns it as it was.
    pub async fn cancel_reboot(&self) -> Result<Answer<Reboot>, ClientError> {
        let path = paths::CLUSTER_REBOOT.to_owned();
        self.answered(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// Has all nodes that answer stop their guests and power off, or only plans that.
    pub async fn shut_down_cluster(&self, wanted: &ShutdownQuery) -> Result<Answer<Shutdown>, ClientError> {
        self.post_job(paths::queried(paths::CLUSTER_SHUTDOWN, wanted)).await
    }

    /// Lets the hosts that are still on start their guests again.
    pub async fn cancel_shutdown(&self) -> Result<Answer<Shutdown>, ClientError> {
        let path = paths::CLUSTER_SHUTDOWN.to_owned();
        self.answered(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }
}
