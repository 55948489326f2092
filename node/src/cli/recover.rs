//! The dialogues of `recover` and `rejoin`, and the parts that `restore` shares with them. The library does the work.

use super::{joining_node, output, token};
use crate::{
    config::Config,
    daemon::{self, NoHistory, Stopped, Survey},
};
use clap::ArgMatches;
use std::{
    error::Error,
    io::{self, BufRead as _, IsTerminal as _},
    path::PathBuf,
};
use waifud_api::time::Time;
use waifud_consensus::recover::{StateCopy, takeovers};

/// The commands that replace a node's copy of the state with that of the others.
const REJOIN: &str = "systemctl stop waifud; waifud rejoin; systemctl start waifud";
/// The most names in one line.
const NAMES_MAX: usize = 20;

pub(super) async fn recover(config: &Config, matches: &ArgMatches) -> Result<(), Box<dyn Error>> {
    let node = Stopped::member(config).await?;
    let own = node.name();
    let copy = node.replica.copy.as_ref().map_err(|why| {
        if node.replica.is_newer {
            return why.clone();
        }
        format!(
            "{own} cannot take over, because its copy of the cluster's state cannot be used: {why}. Take over on another \
             node, then here: {REJOIN}. If no node has a copy: waifud restore FILE; or move the newest raft.before-N in {} \
             back to raft, and repeat this command",
            node.directory().display()
        )
    })?;
    let (history, last) = (copy.history, copy.last);
    output::result(&format!("{own} has all changes up to number {last}, the last one of {}", Time(copy.applied.at)));
    let survey = node.survey(config, |_| true).await?;
    for other in &survey.survivors {
        let of = if other.history == history { String::new() } else { format!(" of {}", describe(other.history)) };
        output::result(&format!("{} has all changes up to number {}{of}", other.name, other.last));
    }
    say_unasked(&survey);
    if copy.migrated_from.is_some() {
        check_migration(&node, copy, &survey)?;
    } else if let Some(other) = survey.working(history) {
        return Err(format!(
            "{} is in touch with a majority of the nodes that vote: the cluster works, and {own} can take part again. Start it: systemctl \
             start waifud",
            other.name
        )
        .into());
    } else if !survey.unasked.is_empty() {
        output::hint(&format!(
            "warning: {} may have newer changes. If one of them is not lost, start waifud there and repeat this command",
            names(survey.unasked.iter().map(|other| &other.name))
        ));
    }
    let answering = survey.survivors.iter().map(|other| (&other.name, other.history, other.quorum));
    let refusing = survey.unasked.iter().filter_map(|other| Some((&other.name, other.no_member_in?, false)));
    let rival = answering
        .chain(refusing)
        .find(|(_, theirs, quorum)| *theirs != history && (*quorum || takeovers(*theirs) >= takeovers(history)));
    let newest = survey.with_history(history).max_by_key(|other| other.last).filter(|other| other.last > last);
    if let Some((rival, theirs, _)) = rival {
        output::hint(&format!(
            "{rival} goes on without {own}, with {}. To follow it and give up changes that only {own} has, here: {REJOIN}",
            describe(theirs)
        ));
    } else if let Some(newest) = newest {
        output::hint(&format!(
            "take over on {}, which has the newest changes: systemctl stop waifud; waifud recover",
            newest.name
        ));
    }
    if matches.get_flag("dry-run") {
        return Ok(());
    }
    if (rival.is_some() || newest.is_some()) && matches.get_flag("yes") {
        return Err(format!("nothing was changed. To take over on {own} anyway, omit --yes").into());
    }
    output::hint(
        "This discards changes that only other nodes have, and excludes them until you run `waifud rejoin` there.",
    );
    agree(matches, &own)?;
    let is_upgrade = copy.migrated_from.is_some();
    let kept = node.take_over().await?;
    output::result(&format!("{own} takes over at its next start"));
    if is_upgrade {
        output::hint(&format!("start it: systemctl start waifud\nthen on each other node: {REJOIN}"));
    } else {
        say_next_steps("");
    }
    say_kept(kept);
    Ok(())
}

/// A takeover with a state of 0.3 or older is an upgrade, which must lose nothing. So no other node may still accept changes.
fn check_migration(node: &Stopped, copy: &StateCopy, survey: &Survey) -> Result<(), String> {
    if let Some(other) = survey.survivors.iter().find(|other| other.quorum && !other.is_older) {
        if other.lacks_changes {
            return Err(newer_than(node, survey));
        }
        return Err(format!("{} already works with this version. To follow it, here: {REJOIN}", other.name));
    }
    let running = names(survey.with_history(copy.history).map(|other| &other.name));
    if !running.is_empty() {
        return Err(format!("waifud still runs on {running}\n{}", daemon::upgrade_advice(copy)));
    }
    if !survey.unasked.is_empty() {
        output::hint(&format!(
            "the last change of {} is term {}, number {}. `waifud recover --dry-run` shows that on {} too. Take over on the node \
             with the highest term, and among those the highest number",
            node.name(),
            copy.term,
            copy.last,
            names(survey.unasked.iter().map(|other| &other.name))
        ));
    }
    Ok(())
}

/// For a node whose older copy has changes that the node which took over lacks.
fn newer_than(node: &Stopped, survey: &Survey) -> String {
    let (own, others) = (node.name(), names(survey.survivors.iter().map(|other| &other.name)));
    format!(
        "{own} has changes that the node which took over lacks\n\
         to keep them, and give up all changes since that takeover: stop waifud on {others}, and run `waifud recover` here\n\
         to give them up, here and without --yes: waifud rejoin"
    )
}

pub(super) async fn rejoin(config: &Config, matches: &ArgMatches) -> Result<(), Box<dyn Error>> {
    let mut node = Stopped::member(config).await?;
    if node.replica.is_newer {
        output::hint(
            "warning: this node's state is intact, and needs a newer waifud: install that. Rejoin only if the cluster was restored \
             from a backup of this version",
        );
    }
    if matches.contains_id("token") || matches.contains_id("token-file") {
        node.introduce(&token(matches)?, joining_node(config).await?).await?;
    }
    let (own, had) = (node.name(), node.replica.history());
    let survey = node.survey(config, |survey| survey.to_follow(had) != Err(NoHistory::NoLeader)).await?;
    say_unasked(&survey);
    let history = survey.to_follow(had).map_err(|why| nobody_to_follow(&node, &why))?;
    let older = names(survey.with_history(history).filter(|other| other.is_older).map(|other| &other.name));
    if !older.is_empty() {
        return Err(
            format!("nothing was changed: first upgrade waifud on {older}, and then repeat this command").into()
        );
    }
    if survey.working(history).is_some_and(|other| other.lacks_changes) {
        if matches.get_flag("yes") {
            return Err(format!("nothing was changed: {}", newer_than(&node, &survey)).into());
        }
        output::hint(&format!("warning: {}", newer_than(&node, &survey)));
    }
    let followed = names(survey.with_history(history).map(|other| &other.name));
    output::hint(&format!("{own} will follow {followed}, with {}, and no other history.", describe(history)));
    output::hint(&match &node.replica.copy {
        Ok(copy) => {
            format!("This replaces its copy of the cluster's state, whose last change is of {}.", Time(copy.applied.at))
        }
        Err(why) => format!("Its own copy of the cluster's state cannot be used: {why}."),
    });
    if had.is_some_and(|had| had != history) {
        output::hint("Changes that only this copy has are lost. If tokens were revoked in it, revoke them again.");
        output::hint("Groups may have their earlier rights again: see waifuctl cluster sso show.");
        output::hint("Forwards that were deleted or narrowed in it may be open again: see waifuctl net forward list.");
        output::hint("Rules and labels that were added in it no longer protect VMs: see waifuctl net rule list.");
    }
    if had.is_some_and(|had| takeovers(had) > takeovers(history)) {
        output::hint(&format!(
            "warning: this undoes the last `recover` or `restore` for {own}. To keep that, run `waifud rejoin` on {followed} instead."
        ));
    }
    agree(matches, &own)?;
    let kept = node.rejoin(history)?;
    output::result(&format!("{own} takes the others' state at its next start"));
    output::hint("start it: systemctl start waifud");
    say_kept(kept);
    Ok(())
}

fn nobody_to_follow(node: &Stopped, why: &NoHistory) -> String {
    let own = node.name();
    let why = match why {
        NoHistory::NoLeader => format!(
            "{own} finds no working cluster to follow\n\
             if {own} is the node that took over or was restored, it needs no rejoin: systemctl start waifud\n\
             if another node is, start waifud there, and repeat this command\n\
             if that is a new machine, or no node was asked, there: waifuctl cluster token create\n\
             and then here: waifud rejoin TOKEN\n\
             if most nodes are lost and none has taken over yet, on a node with an intact copy: systemctl stop waifud; waifud recover"
        ),
        NoHistory::Removed(by) => format!(
            "{own} is no member of the cluster that {by} belongs to, and can only join it as a new node. Its disks stay here, \
             but the cluster has no record of its VMs\n\
             on {by}: waifuctl cluster token create\n\
             then here: mv {dir} {dir}.removed; waifud join{} TOKEN; systemctl start waifud",
            if node.is_witness() { " --witness" } else { "" },
            dir = node.directory().display()
        ),
        NoHistory::Undecided(nodes) => format!(
            "{} belong to separate takeovers. Decide which one counts, run `waifud rejoin` on the nodes of the other one, and \
             repeat this command",
            names(nodes)
        ),
    };
    format!("nothing was changed: {why}")
}

/// A history in words. Its number is the one in refusals of other nodes.
fn describe(history: u64) -> String {
    match takeovers(history) {
        0 => "the cluster's original history".to_owned(),
        count => format!("history {history}, which began with takeover or restore number {count}"),
    }
}

pub(super) fn names(all: impl IntoIterator<Item = impl ToString>) -> String {
    let mut all: Vec<_> = all.into_iter().map(|name| name.to_string()).collect();
    if all.len() > NAMES_MAX {
        let more = all.split_off(NAMES_MAX).len();
        all.push(format!("{more} more"));
    }
    all.join(", ")
}

fn say_unasked(survey: &Survey) {
    for other in &survey.unasked {
        output::hint(&format!("{} could not be asked: {}", other.name, other.why));
    }
}

pub(super) fn say_next_steps(token: &str) {
    output::hint(&format!(
        "start it: systemctl start waifud\n\
         then on each other node that is left: systemctl stop waifud; waifud rejoin{token}; systemctl start waifud\n\
         if VMs of lost nodes have replicas or are on Ceph or NFS: waifuctl failover --from-node NAME\n\
         then remove the nodes that are lost: waifuctl node remove NAME --force",
    ));
}

pub(super) fn say_kept(kept: Option<PathBuf>) {
    if let Some(kept) = kept {
        output::hint(&format!("the previous state is kept in {}", kept.display()));
    }
}

/// Asks for a name, so that the user does not confirm out of habit.
pub(super) fn agree(matches: &ArgMatches, name: &str) -> Result<(), Box<dyn Error>> {
    if matches.get_flag("yes") {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err("cannot ask for confirmation without a terminal; use --yes".into());
    }
    output::hint(&format!("type {name} to continue:"));
    if typed()?.trim() == name { Ok(()) } else { Err("nothing was changed".into()) }
}

pub(super) fn typed() -> io::Result<String> {
    let mut typed = String::new();
    io::stdin().lock().read_line(&mut typed)?;
    Ok(typed)
}
