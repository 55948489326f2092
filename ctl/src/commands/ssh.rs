//! `ssh`: runs ssh to a guest, with the user, route and host key that the cluster knows.

use crate::{
    complete,
    context::Context,
    exit::Failure,
    output,
    shell::{self, SshOptions},
};
use waifud_common::shell::quote;
use waifud_model::name::VmName;

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl ssh web-1
  waifuctl ssh web-1 -l root -- systemctl status nginx
  waifuctl ssh web-1 -J admin@n1.example.org
  waifuctl ssh web-1 --option ForwardAgent=yes
  waifuctl ssh web-1 --print")]
pub(crate) struct Args {
    /// VM
    #[arg(add = complete::vms())]
    name: VmName,
    #[command(flatten)]
    options: SshOptions,
    /// Only print the ssh command
    #[arg(long)]
    print: bool,
    /// Command to run in the guest, after --
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    let vm = context.value(context.client.vm(&args.name).await?);
    shell::must_run(&vm)?;
    let target = shell::find(context, &vm, &args.options).await?;
    let line = target.line(&[], &args.command);
    if args.print {
        let quoted: Vec<_> = line.iter().map(|word| quote(word)).collect();
        return output::stdout(&format!("{}\n", quoted.join(" ")));
    }
    if !shell::explain_closed(context, &vm, &target).await && shell::refuses(&target).await {
        // ssh reports the error itself; this adds what the cause may be.
        context.hint(&format!(
            "{0} has no SSH server yet, or none at all; try waifuctl wait {0} --for ssh, or waifuctl shell {0}",
            vm.name
        ));
    }
    Err(shell::become_ssh(line))
}
