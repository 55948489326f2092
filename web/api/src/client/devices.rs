//! The calls for the devices of nodes.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{
    device::{DeviceChoice, FoundDevice},
    node::Node,
    paths,
};
use reqwest::Method;
use waifud_model::name::{DeviceName, NodeName};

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
        let path = paths::queried(&paths::on_node(paths::NODE_DEVICE, node, name.as_str()), &choice);
        self.post(path, Body::Empty, &IdempotencyKey::random()).await
    }

    /// Takes the name from a device that no VM has.
    pub async fn remove_device(&self, node: &NodeName, name: &DeviceName) -> Result<Answer<Node>, ClientError> {
        let path = paths::on_node(paths::NODE_DEVICE, node, name.as_str());
        self.answered(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }
}
