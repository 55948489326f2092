//! The calls for the settings of the cluster and its nodes.

use super::{Answer, Client, ClientError, IdempotencyKey};
use crate::{
    paths,
    settings::{ClusterSettings, Overcommit, SettingsUpdate},
};
use reqwest::Method;
use waifud_model::name::NodeName;

impl Client {
    pub async fn cluster_settings(&self) -> Result<Answer<ClusterSettings>, ClientError> {
        self.get(paths::CLUSTER_SETTINGS).await
    }

    /// Changes them, also for all present nodes.
    pub async fn set_cluster(&self, update: &SettingsUpdate) -> Result<Answer<ClusterSettings>, ClientError> {
        let path = paths::CLUSTER_SETTINGS.to_owned();
        self.answered(self.write(Method::PATCH, path, self.json(update)?, &IdempotencyKey::random())).await
    }

    pub async fn set_node(&self, name: &NodeName, update: &SettingsUpdate) -> Result<Answer<Overcommit>, ClientError> {
        let path = paths::node(paths::NODE_SETTINGS, name);
        self.answered(self.write(Method::PATCH, path, self.json(update)?, &IdempotencyKey::random())).await
    }
}
