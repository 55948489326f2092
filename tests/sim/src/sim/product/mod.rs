//! Simulates the whole product: the API, jobs, pools, backups, schedules and retention of three nodes. A user gives commands
//! in random order, and keeps a [ledger] of what the manual promises. Only QEMU, Ceph, the backup target and the network are fakes.
//!
//! ```text
//!   a step: a command, a write of a guest, a fault, an hour ──> the promised bytes are stored; guests read the right ones
//!   at the end: all faults are repaired ──> every promise is redeemed through the API
//! ```
//!
//! It needs `waifud-sim`, which gives the product the simulated wall clock.

mod apps;
mod audit;
mod backup_verbs;
mod backups;
mod cluster;
mod daemon;
mod devices;
mod expiry;
mod failovers;
mod faults;
mod healing;
mod inspect;
mod leases;
mod ledger;
mod line;
mod moves;
mod pools;
mod power;
mod process;
mod replicas;
mod rounds;
mod schedules;
mod shares;
mod stored;
mod user;
mod verbs;

use super::{Outcome, Product, Run};
use anyhow::Result;
use cluster::Cluster;
use std::time::Duration;
use user::User;

const STEPS: u32 = 60;

pub(super) fn play(run: Run, scenario: Product) -> Result<Outcome> {
    let seed = run.seed;
    let steps = match scenario {
        Product::Ledger => all_steps,
        Product::Moves => moves::steps,
        Product::Replicas => replicas::steps,
        Product::Backups => backups::steps,
        Product::Failovers => failovers::steps,
        Product::Leases => leases::steps,
        Product::Healing => healing::steps,
        Product::Power => power::steps,
        Product::Schedules => |user: &mut User| schedules::steps(user).and_then(|()| expiry::steps(user)),
        Product::Devices => devices::steps,
        Product::Pools => pools::steps,
        Product::Shares => shares::steps,
        Product::Apps => apps::steps,
        Product::Rounds => return rounds::play(run),
    };
    let mut user = User::new(Cluster::create(run, (scenario == Product::Failovers).then(Default::default))?)?;
    // The fake Ceph and the disks of hosts store no bytes that the ledger could check. The runs with leases,
    // schedules, apps, pools and shares check their own.
    let redeem = if matches!(
        scenario,
        Product::Failovers
            | Product::Devices
            | Product::Leases
            | Product::Healing
            | Product::Schedules
            | Product::Apps
            | Product::Pools
            | Product::Shares
    ) {
        |_: &mut User| Ok(())
    } else {
        User::redeem_all
    };
    let violation = steps(&mut user).and_then(|()| redeem(&mut user)).err().map(|error| format!("{error:#}"));
    Ok(Outcome { seed, trace: user.cluster.trace.digest(), violation, tally: user.cluster.count() })
}

fn all_steps(user: &mut User) -> Result<()> {
    for step in 0..STEPS {
        user.cluster.trace.line(format_args!("step {step}"));
        user.cluster.tally.steps += 1;
        match user.rng.within(0..100) {
            0..76 => user.give_command()?,
            76..83 => user.cause_fault()?,
            83..88 => user.repair()?,
            88..94 => user.wait(Duration::from_hours(1))?,
            94..95 => user.wait(Duration::from_hours(25))?,
            _ => user.save_or_put_back_state()?,
        }
        for _ in 0..user.rng.within(1..4) {
            user.let_guests_write()?;
            user.check()?;
            let pause = user.rng.millis(10..400);
            user.cluster.run_for(pause);
        }
    }
    Ok(())
}
