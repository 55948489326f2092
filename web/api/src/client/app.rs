//! The calls for apps.

use super::{Answer, Client, ClientError, Exec, request::Request};
use crate::{
    app::{App, AppLine, AppRequest},
    paths,
};
use waifud_model::name::VmName;

impl Client {
    /// Asks the guest of an app for its stack.
    pub async fn app(&self, vm: &VmName) -> Result<Answer<App>, ClientError> {
        self.without_timeout(Request::get(paths::vm(paths::VM_APP, vm))).await
    }

    /// Begins work on the stack of an app. It continues if the result is dropped.
    pub async fn change_app(&self, vm: &VmName, request: &AppRequest) -> Result<Exec<AppLine>, ClientError> {
        self.lines(paths::vm(paths::VM_APP, vm), request).await
    }
}
