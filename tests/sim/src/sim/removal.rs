//! The last phase: removes nodes, one or two at a time and through any node, while others crash. The remaining nodes must always
//! be able to commit a change.

use super::{client::TOKEN, fabric::Quality, host::Host, rng::SimRng, trace::Trace, world::World};
use anyhow::{Context, Result};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use waifud_consensus::{Committed, Handle, Proposal, ProposeError};
use waifud_model::{
    command::{Actor, Command, Origin, RequestKey},
    digest::Blake3,
    ids::{NodeId, TokenId},
};

/// The same limit as in the web layer.
const HAND_OVER: Duration = Duration::from_secs(6);

/// The limit for a removal or a change. Crashed nodes restart within some seconds.
const DONE: Duration = Duration::from_secs(60);

const AGAIN: Duration = Duration::from_millis(500);

/// Shrinks the cluster to one node and returns the first problem.
pub(super) async fn check(world: &mut World) -> Result<Option<String>> {
    let mut rng = world.rng.fork();
    world.fabric.set_quality(Quality { loss: rng.within(0..30), ..Quality::GOOD });
    let mut staying = world.running();
    while staying.len() > 1 {
        let count = 1 + usize::from(staying.len() > 2 && rng.permille(400));
        let mut leaving = Vec::new();
        for _ in 0..count {
            let at = usize::try_from(rng.within(0..staying.len() as u64))?;
            leaving.push(staying.remove(at));
        }
        if let Some(problem) = remove(world, &mut rng, &staying, &leaving).await? {
            return Ok(Some(problem));
        }
        for node in &leaving {
            crash(world, *node).await?;
        }
        // Sometimes an operator starts a removed node again.
        let returned = rng.pick(&leaving).copied().filter(|_| rng.permille(500));
        if let Some(node) = returned {
            world.start(&host(world, node)?).await?;
        }
        for node in &staying {
            let handle = world.handle(*node)?.clone();
            let change = RepeatableRequest::new(
                &mut rng,
                Command::SetCordon { node: *node, cordoned: world.witness == Some(*node) },
            );
            let changed = async {
                while change.once(&handle).await.is_err() {
                    sleep(AGAIN).await;
                }
            };
            if timeout(DONE, changed).await.is_err() {
                let status = handle.status().borrow().clone();
                return Ok(Some(format!("after the removal, {node} cannot commit a change: {status:?}")));
            }
        }
        if let Some(node) = returned {
            let change = RepeatableRequest::new(&mut rng, Command::SetCordon { node, cordoned: true });
            if let Ok(done) = change.once(&world.handle(node)?.clone()).await {
                return Ok(Some(format!("{node} committed a change after it was removed: {done:?}")));
            }
            crash(world, node).await?;
        }
    }
    Ok(None)
}

/// Removes all of `leaving` at the same time. Another node may crash and restart meanwhile.
async fn remove(world: &mut World, rng: &mut SimRng, staying: &[NodeId], leaving: &[NodeId]) -> Result<Option<String>> {
    let mut removals = Vec::new();
    let mut asked = Vec::new();
    for node in leaving {
        // Sometimes the node handles its own removal.
        let at = if rng.permille(250) { *node } else { *rng.pick(staying).context("at least one node stays")? };
        world.trace.line(format_args!("{node} is removed through {at}"));
        let observer = world.handle(*staying.first().context("at least one node stays")?)?.clone();
        let removal = remove_one(world.handle(at)?.clone(), observer, *node, rng.fork(), world.trace.clone());
        removals.push((*node, tokio::spawn(timeout(DONE, removal))));
        asked.push(at);
    }
    asked.extend(staying.first());
    let victims: Vec<NodeId> = world.running().into_iter().filter(|node| !asked.contains(node)).collect();
    if let Some(victim) = rng.pick(&victims).copied().filter(|_| rng.permille(400)) {
        sleep(rng.millis(1..200)).await;
        crash(world, victim).await?;
        sleep(rng.millis(100..5000)).await;
        world.start(&host(world, victim)?).await?;
    }
    for (node, removal) in removals {
        if removal.await?.is_err() {
            return Ok(Some(format!("{node} cannot be removed")));
        }
    }
    Ok(None)
}

async fn crash(world: &mut World, node: NodeId) -> Result<()> {
    let host = host(world, node)?;
    world.trace.line(format_args!("{} crashes", host.name));
    if let Some(running) = world.nodes.remove(&node) {
        running.crash(&host, &world.fabric, &world.gossip).await;
    }
    Ok(())
}

fn host(world: &World, node: NodeId) -> Result<Host> {
    world.hosts.iter().find(|host| host.id == node).context("a node without a host").cloned()
}

/// Removes a node like the web layer does, and retries until `observer`, a remaining node, no longer has it in its state.
async fn remove_one(handle: Handle, observer: Handle, node: NodeId, mut rng: SimRng, trace: Trace) {
    let ask = RepeatableRequest::new(&mut rng, Command::RemoveNode { node, force: true });
    while !matches!(observer.read(move |view| view.node(node)).await, Ok(None)) {
        let handed_over = handle.prepare_removal(node, HAND_OVER).await;
        trace.line(format_args!("the vote of {node}: {handed_over:?}"));
        if handed_over.is_ok() {
            let answer = ask.once(&handle).await;
            trace.line(format_args!("the removal of {node}: {answer:?}"));
        }
        sleep(AGAIN).await;
    }
}

/// A request that can be sent repeatedly with the same key.
struct RepeatableRequest {
    request: RequestKey,
    command: Command,
}

impl RepeatableRequest {
    fn new(rng: &mut SimRng, command: Command) -> Self {
        let key = format!("{:016x}", rng.number());
        Self { request: RequestKey { body: Blake3::of(key.as_bytes()), key, origin: Origin::Client }, command }
    }

    async fn once(&self, handle: &Handle) -> Result<Committed, ProposeError> {
        let actor = Actor::Token(TokenId::from_random(TOKEN));
        let (request, command) = (self.request.clone(), self.command.clone());
        handle.propose(Proposal { request, actor, command, request_id: None }).await
    }
}
