//! The calls for the devices of nodes.

use super::{Answer, Client, ClientError, IdempotencyKey, calls::with_query, request::Body};
use crate::{
    device::{DeviceChoice, FoundDevice},
    node::Node,
    paths,
};
use reqwest::Method;
use waifud_model::name::{DeviceName, NodeName};

fn path(node: &NodeName, name: &DeviceName) -> String {
    paths::NODE_DEVICE.replace("{name}", node.as_str()).replace("{device}", name.as_str())
}

impl Client {
    /// Lists the devices in a node's machine.
    pub async fn scan_devices(&self, node: &NodeName) -> Result<Answer<Vec<FoundDevice>>, ClientError> {
        self.get(paths::NODE_DEVICES.replace("{name}", node.as_str())).await
    }

    /// Names a device of a node.
    pub async fn add_device(
        &self,
        node: &NodeName,
        name: &DeviceName,
        choice: DeviceChoice,
    ) -> Result<Answer<Node>, ClientError> {
        let query = [("kind", choice.kind), ("id", choice.id), ("replace", choice.replace.to_string())];
        self.post(with_query(&path(node, name), &query), Body::Empty, &IdempotencyKey::random()).await
    }

    /// Takes the name from a device that no VM has.
    pub async fn remove_device(&self, node: &NodeName, name: &DeviceName) -> Result<Answer<Node>, ClientError> {
        self.answered(self.write(Method::DELETE, path(node, name), Body::Empty, &IdempotencyKey::random())).await
    }
}
