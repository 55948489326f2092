//! `wait`: waits until a VM reaches a state, for scripts.

use crate::{
    complete,
    context::Context,
    exit::Failure,
    shell::SshOptions,
    views::address::Address,
    wait::{self, Goal, TimeLimit, cloud_init_done, inside, until_reachable},
};
use waifud_model::name::VmName;

const STATES: [(Goal, &str); 8] = [
    (Goal::Reachable, "The VM runs and its guest is reachable; prints its address"),
    (Goal::Ssh, "The VM runs and its SSH server answers; prints its address"),
    (Goal::CloudInit, "The VM runs and cloud-init has finished: reported by the guest or by its guest agent"),
    (Goal::Running, "The VM runs"),
    (Goal::Stopped, "The VM is stopped"),
    (Goal::Paused, "The VM is paused"),
    (Goal::Settled, "The VM is in its desired state; changes that need a restart may be pending"),
    (Goal::Gone, "The VM is deleted"),
];

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl wait web-1 --for ip
  waifuctl wait web-1 --for ssh && ansible-playbook site.yml
  waifuctl wait web-1 --for cloud-init -i ~/.ssh/id_ed25519
  waifuctl wait web-1 --for stopped --timeout 10m")]
pub(crate) struct Args {
    /// VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// What to wait for
    #[arg(long = "for", value_name = "WHAT", value_parser = Goal::parser(&STATES))]
    goal: Goal,
    #[command(flatten)]
    options: SshOptions,
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    let goal = args.goal;
    let vm = match context.client.vm(&args.name).await {
        Ok(answer) => context.value(answer),
        Err(error) if goal == Goal::Gone && wait::is_missing(&error) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    if !matches!(goal, Goal::Reachable | Goal::Ssh | Goal::CloudInit) {
        let clock = context.progress.phase(&format!("waiting for {}", vm.name));
        wait::until(context, vm, goal, |_| ()).await?;
        drop(clock);
        return Ok(());
    }
    let limit = TimeLimit::from_now(context);
    let vm = until_reachable(context, vm).await?;
    if goal != Goal::Reachable {
        let phase = context.progress.phase(&format!("waiting for {}", vm.name));
        if goal == Goal::CloudInit && !args.options.are_given() {
            cloud_init_done(context, &phase, &vm, &args.options, limit).await?;
        } else {
            inside(context, &phase, &vm, &args.options, goal, limit).await?;
        }
    }
    context.out.word(&Address { name: &vm.name, ip: vm.ip.into() }, &vm.ip.to_string())
}
