//! Answers of other nodes that the parts of one batch share, so that a thousand parts do not ask a thousand times.
//!
//! They last as long as the batch, which is a few seconds. The replicated state is never kept here.

use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::OnceCell;
use waifud_model::{forward::Ports, ids::NodeId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Question {
    IsUp(NodeId),
    /// Whether a host listens on none of these ports. The flags include its global addresses, and those of IPv6.
    AreFree {
        node: NodeId,
        ports: Ports,
        global: bool,
        ipv6: bool,
    },
}

tokio::task_local! {
    static ANSWERS: Mutex<BTreeMap<Question, Arc<OnceCell<bool>>>>;
}

pub(crate) fn within<T>(batch: impl Future<Output = T>) -> impl Future<Output = T> {
    ANSWERS.scope(Mutex::default(), batch)
}

/// The answer of the first `ask` with this question. Outside a batch there is none, and nothing is asked.
pub(crate) async fn once<F: Future<Output = bool>>(question: Question, ask: impl FnOnce() -> F) -> Option<bool> {
    let answer = ANSWERS.try_with(|all| Arc::clone(all.lock().entry(question).or_default())).ok()?;
    Some(*answer.get_or_init(ask).await)
}
