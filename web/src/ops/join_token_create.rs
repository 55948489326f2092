//! Creates a join token. Its text contains a secret and the addresses of the cluster.

use crate::{app::App, problem::Failure, view};
use std::{net::SocketAddr, time::Duration};
use waifud_api::token::{JoinTokenCreate, JoinTokenCreated};
use waifud_control::{
    error::ControlError,
    ports::{Observed, draw},
    propose::{Author, Done},
};
use waifud_model::{
    command::Command,
    ids::{NodeId, TokenId},
    node::Node,
    time::Timestamp,
    token::JoinToken,
};

/// The maximum number of addresses in a token. It keeps the token short enough to copy by hand, and one address is
/// enough to join.
const ADDRESSES_MAX: usize = 5;

/// The longest validity, so that a forgotten token does not work years later.
const VALID_MAX: u64 = 30 * 86_400;

/// The maximum number of machines for one token: the cluster size that waifud is designed for.
const USES_MAX: u32 = 1000;

/// Clocks that are synchronised with NTP differ by less than this.
const CLOCKS_DIFFER: Duration = Duration::from_secs(300);

pub(crate) async fn run(
    app: &App,
    author: &Author,
    request: JoinTokenCreate,
) -> Result<Done<JoinTokenCreated>, Failure> {
    if !(1..=VALID_MAX).contains(&request.valid_seconds) {
        return Err(ControlError::Field { field: "valid_seconds", why: format!("1 to {VALID_MAX} (30 days)") }.into());
    }
    if !(1..=USES_MAX).contains(&request.uses) {
        return Err(ControlError::Field { field: "uses", why: format!("1 to {USES_MAX}") }.into());
    }
    let (cluster, nodes) = app.consensus.read(|view| Ok((view.cluster()?, view.nodes()?))).await?;
    let cluster = cluster.ok_or(ControlError::NotInitialised)?;
    let id = TokenId::from_random(u64::from_le_bytes(draw(app.random.as_ref())));
    let minted =
        app.join_tokens.mint(id, &cluster, &addresses(&nodes, app.node, &app.observed())).map_err(Failure::Mint)?;
    let now = log_time(app);
    let record = JoinToken {
        id,
        key: minted.key,
        expires_at: now.plus(Duration::from_secs(request.valid_seconds)),
        uses_left: request.uses,
        created_at: now,
    };
    let info = view::join_token(&record);
    let index = author.propose_token(&app.consensus, id, Command::CreateJoinToken(record)).await?;
    Ok(Done { index, replayed: false, value: JoinTokenCreated { token: minted.text, info } })
}

/// The time from which a token's validity counts. Log time never goes back: if a clock was once ahead, log time stands
/// still until the clocks have caught up. A token that expires before that time would already be invalid.
pub(super) fn log_time(app: &App) -> Timestamp {
    let (clock, log) = (app.clock.now(), app.consensus.applied().borrow().at);
    if log.since(clock) > CLOCKS_DIFFER {
        tracing::warn!(
            clock = clock.0,
            log = log.0,
            "a clock of the cluster was once ahead: a new token stays valid until that time is reached, and then for \
             its normal validity"
        );
    }
    clock.max(log)
}

/// The addresses that the new machine tries: this node first, then nodes that are alive, then the others.
fn addresses(nodes: &[Node], here: NodeId, observed: &Observed) -> Vec<SocketAddr> {
    let mut nodes: Vec<&Node> = nodes.iter().collect();
    nodes.sort_by_key(|node| (node.id != here, observed.alive(node.id).is_none(), node.name.clone()));
    nodes.into_iter().take(ADDRESSES_MAX).map(|node| node.advertise).collect()
}
