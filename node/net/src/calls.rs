//! Calls libvirt for the guests' network, one call at a time, each with its own thread and connection. Calls are rare
//! (a VM is created or deleted), so the cost of connecting does not matter. If libvirtd hangs, it must block at most
//! one thread, and no caller may wait for longer than [`TIMEOUT`].

use super::NetworkError;
use std::{sync::Arc, thread, time::Duration};
use tokio::sync::{Semaphore, oneshot};
use virt::connect::Connect;

/// The default deadline. libvirtd restarts dnsmasq for some changes, which takes up to a second on a busy host.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub(super) struct Calls {
    uri: Arc<str>,
    /// Held until the thread has finished, even if its caller has given up.
    turn: Arc<Semaphore>,
}

impl Calls {
    pub(super) fn new(uri: &str) -> Self {
        // By default libvirt prints every error to stderr. We return errors to the caller instead.
        virt::error::clear_error_callback();
        Self { uri: uri.into(), turn: Arc::new(Semaphore::new(1)) }
    }

    /// Runs `work` with a connection. `doing` completes the message "libvirt could not …".
    pub(super) async fn call<T: Send + 'static>(
        &self,
        doing: &'static str,
        work: impl FnOnce(&Connect) -> Result<T, CallError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        self.call_within(TIMEOUT, doing, work).await
    }

    /// Like [`Self::call`], with another deadline.
    pub(super) async fn call_within<T: Send + 'static>(
        &self,
        patience: Duration,
        doing: &'static str,
        work: impl FnOnce(&Connect) -> Result<T, CallError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        let hung = |_| NetworkError::Hung { doing, after: patience };
        let answer = async {
            let failed = |message: String| NetworkError::Libvirt { doing, message };
            let turn = self.turn.clone().acquire_owned().await.map_err(|e| failed(e.to_string()))?;
            let (reply, answer) = oneshot::channel();
            let uri = self.uri.clone();
            let thread = move || {
                let done = Connect::open(Some(&uri)).map_err(CallError::from).and_then(|connection| work(&connection));
                drop(turn);
                // The caller may have given up.
                let _ = reply.send(done);
            };
            thread::Builder::new()
                .name("libvirt-network".to_owned())
                .spawn(thread)
                .map_err(|e| failed(format!("could not start a thread: {e}")))?;
            match answer.await {
                Ok(Ok(done)) => Ok(done),
                Ok(Err(error)) => Err(failed(error.to_string())),
                Err(_) => Err(failed("the thread panicked".to_owned())),
            }
        };
        tokio::time::timeout(patience, answer).await.map_err(hung)?
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("{}", .0.message())]
    Libvirt(#[from] virt::error::Error),
    #[error("its description of the network could not be parsed: {0}")]
    Xml(#[from] quick_xml::DeError),
}
