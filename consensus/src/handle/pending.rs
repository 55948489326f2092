//! Requests that this node, as the leader, is currently writing into the log.
//!
//! All callers that send the same request meanwhile get the answer of the first write. On a slow disk a client may
//! give up and retry. Otherwise each retry would add an entry with its own fsync and slow down all requests. Answers
//! are not kept here afterwards, because apply remembers them.

use crate::raft::wire::ProposalAnswer;
use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::HashMap, future::Future, sync::Arc};
use waifud_model::{
    command::{Actor, RequestKey},
    digest::Blake3,
};

/// Two requests with the same key but different bodies are different requests; apply refuses the second.
type Id = (Actor, String, Blake3);

type Answer = Shared<BoxFuture<'static, ProposalAnswer>>;

#[derive(Debug, Clone, Default)]
pub(super) struct Pending(Arc<Mutex<HashMap<Id, Answer>>>);

impl Pending {
    /// Returns the answer of the pending request with this key. If there is none, it runs `write`, which continues
    /// even if no caller waits for it any more.
    pub(super) async fn join(
        &self,
        actor: &Actor,
        request: &RequestKey,
        write: impl Future<Output = ProposalAnswer> + Send + 'static,
    ) -> ProposalAnswer {
        let id = (actor.clone(), request.key.clone(), request.body);
        let answer = {
            let mut pending = self.lock();
            match pending.get(&id) {
                Some(answer) => answer.clone(),
                None => {
                    let (this, done) = (self.clone(), id.clone());
                    let task = tokio::spawn(async move {
                        let answer = write.await;
                        this.lock().remove(&done);
                        answer
                    });
                    // If the write panicked or was aborted with the runtime, its entry may still be in the log.
                    let answer = task.map(|ended| ended.unwrap_or(ProposalAnswer::Unknown)).boxed().shared();
                    pending.insert(id, answer.clone());
                    answer
                }
            }
        };
        answer.await
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Id, Answer>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use tokio::sync::oneshot;
    use waifud_model::{command::Origin, ids::NodeId};

    fn request(key: &str, body: &[u8]) -> RequestKey {
        RequestKey { key: key.to_owned(), body: Blake3::of(body), origin: Origin::Client }
    }

    fn done(index: u64) -> ProposalAnswer {
        ProposalAnswer::Accepted { index, reply: waifud_model::command::Reply::Done, replayed: false }
    }

    #[tokio::test]
    async fn pending_request_is_written_only_once() {
        let (all, actor) = (Pending::default(), Actor::Node(NodeId::from_random(1)));
        let (request, other) = (request("a", b"x"), request("a", b"y"));
        let (written, disk) = oneshot::channel();
        let first = all.join(&actor, &request, async { disk.await.unwrap() });
        let mut first = Box::pin(first);
        assert!(first.as_mut().now_or_never().is_none());
        // The client gave up; the request is still written.
        drop(first);
        let mut again = Box::pin(all.join(&actor, &request, pending()));
        assert!(again.as_mut().now_or_never().is_none());
        assert_eq!(all.join(&actor, &other, async { done(2) }).await, done(2), "another body is another request");
        written.send(done(1)).unwrap();
        assert_eq!(again.await, done(1));
        assert_eq!(all.join(&actor, &request, async { done(3) }).await, done(3), "apply remembers from here");
        assert!(all.lock().is_empty());
    }
}
