//! `inventory`: prints the VMs in the format of Ansible's inventory scripts.

use crate::{
    context::Context,
    exit::Failure,
    output,
    shell::{self, SshOptions},
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use waifud_api::{
    filter::{Filter, FilterError},
    vm::Vm,
};
use waifud_common::shell::quote;
use waifud_model::{observed::VmState, vm::Phase};

/// How many VMs' users and instances to request in parallel.
const AT_ONCE: usize = 8;

#[derive(Debug, clap::Args)]
#[command(
    before_help = "Examples:
  waifuctl inventory
  waifuctl inventory label.app=shop
  ansible -i /usr/share/waifuctl/inventory label_app_shop -m ping",
    after_help = "Ansible connects as waifuctl ssh does with the same options."
)]
pub(crate) struct Args {
    /// Only VMs that match (see waifuctl help filters)
    filter: Vec<String>,
    /// Ansible passes this
    #[arg(long, hide = true)]
    list: bool,
    #[command(flatten)]
    options: SshOptions,
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    let filter: Filter =
        args.filter.join(" ").parse().map_err(|error: FilterError| Failure::Usage(error.to_string()))?;
    let mut vms = context.value(context.client.vms(&filter).await?);
    vms.retain(|vm| vm.phase == Phase::Live);
    let hosts = stream::iter(&vms)
        .map(async |vm| Ok::<_, Failure>((host_name(vm), variables(context, vm, &args.options).await?)));
    let hosts: Map<_, _> = hosts.buffered(AT_ONCE).try_collect().await?;
    let mut groups = BTreeMap::from([("waifud".to_owned(), Vec::new())]);
    for vm in &vms {
        let labels = vm.labels.iter().map(|(key, value)| format!("label_{key}_{value}"));
        for group in labels.chain(["waifud".to_owned(), format!("node_{}", vm.node), vm.status.state.to_string()]) {
            groups.entry(group.replace(|c: char| !c.is_ascii_alphanumeric(), "_")).or_default().push(host_name(vm));
        }
    }
    let mut all: Map<_, _> = groups.into_iter().map(|(group, hosts)| (group, json!({ "hosts": hosts }))).collect();
    all.insert("_meta".to_owned(), json!({ "hostvars": hosts }));
    output::stdout(&format!("{:#}\n", Value::Object(all)))
}

/// A VM must not take the place of Ansible's own host or of a group. No VM's name has an underscore, as all other groups do.
fn host_name(vm: &Vm) -> String {
    let mut taken = ["localhost", "all", "ungrouped", "waifud"].into_iter().chain(VmState::words());
    if taken.any(|word| word == vm.name.as_str()) { format!("vm_{}", vm.name) } else { vm.name.to_string() }
}

/// Ansible would evaluate any other text as a template, on the machine that runs it.
fn literal(text: impl ToString) -> Value {
    json!({ "__ansible_unsafe": text.to_string() })
}

async fn variables(context: &Context, vm: &Vm, options: &SshOptions) -> Result<Value, Failure> {
    let mut target = shell::target(context, vm, options).await?;
    let user = target.user.take();
    // Without an address, Ansible tries the VM's name.
    let address = if vm.hardware.cluster_card { Some(vm.ip.into()) } else { vm.status.lan_addresses.first().copied() };
    target.through.take_if(|_| !vm.hardware.cluster_card);
    let line = target.line(&[], &[]);
    // Ansible adds the program and the address, and splits the rest as a shell does.
    let words: Vec<_> = line[1..line.len() - 1].iter().map(|word| quote(word)).collect();
    let labels: Map<_, _> = vm.labels.iter().map(|(key, value)| (key.to_string(), literal(value))).collect();
    let mut variables = json!({
        "ansible_ssh_common_args": literal(words.join(" ")),
        "waifud_id": vm.id,
        "waifud_lan_addresses": vm.status.lan_addresses,
        "waifud_node": vm.node,
        "waifud_state": vm.status.state.to_string(),
        "waifud_description": literal(&vm.description),
        "waifud_labels": labels,
    });
    if let Some(address) = address {
        variables["ansible_host"] = json!(address);
    }
    if let Some(user) = user {
        variables["ansible_user"] = literal(user);
    }
    Ok(variables)
}
