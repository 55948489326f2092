//! Gives the web crate access to this node's guest consoles once they exist. A machine that has just joined serves its API before it knows
//! its subnet, and so before it can run guests.

use async_trait::async_trait;
use std::sync::{Arc, OnceLock};
use waifud_api::console::LogsQuery;
use waifud_control::ports::{Attached, ConsoleError, Consoles as Port, Line, Log, Viewer};
use waifud_model::ids::VmId;
use waifud_vms::console::Consoles;

#[derive(Debug, Clone, Default)]
pub(crate) struct GuestConsoles(Arc<OnceLock<Consoles>>);

impl GuestConsoles {
    pub(crate) fn attach(&self, consoles: Consoles) {
        if self.0.set(consoles).is_err() {
            tracing::error!("the consoles were started twice");
        }
    }

    fn get(&self) -> Result<&Consoles, ConsoleError> {
        self.0.get().ok_or(ConsoleError::Silent)
    }
}

#[async_trait]
impl Port for GuestConsoles {
    async fn attach(&self, vm: VmId, viewer: Viewer) -> Result<Attached, ConsoleError> {
        self.get()?.attach(vm, viewer).await
    }

    async fn screen(&self, vm: VmId) -> Result<Box<dyn Line>, ConsoleError> {
        self.get()?.screen(vm).await
    }

    async fn log(&self, vm: VmId, part: LogsQuery) -> Result<Log, ConsoleError> {
        self.get()?.log(vm, part).await
    }
}
