//! Changes the cloud-init settings of a VM, or the defaults of the cluster.
//!
//! Both are replaced as a whole, and only if they are still at the generation that the caller has read, so that no
//! edit is lost. Mistakes in documents are reported even if the VM no longer exists.

use super::{documents, vm_change::find};
use crate::{
    app::App,
    problem::Failure,
    request::{conditional::IfMatch, extract::Unchecked, vm_ref::VmRef},
};
use waifud_api::cloud_init as wire;
use waifud_control::{
    error::ControlError,
    propose::{self, Author, Done},
};
use waifud_model::{
    cloud_init::{CloudDefaults, CloudInit},
    command::{Command, Reply, SetCloudDefaults, SetCloudInit},
    ids::{Generation, VmId},
    scope::Scope,
    vm::Vm,
};

/// Replaces the cloud-init settings of a VM. With `rerun`, the VM gets a new instance id.
pub(crate) async fn set(
    app: &App,
    author: &Author,
    name: VmRef,
    settings: wire::CloudInit,
    rerun: bool,
    unchecked: Unchecked,
    expect: IfMatch,
) -> Result<Done<(VmId, wire::CloudInitSaved)>, Failure> {
    let cloud_init = model(settings);
    let found = find(app, &author.scope, name).await?;
    let warnings = documents::of_vm(&cloud_init, found.as_ref().ok().map(|(vm, _)| &vm.spec.cloud_init), unchecked)?;
    let committed = match found {
        Ok((vm, _)) => {
            let set = SetCloudInit { vm: vm.id, cloud_init, rerun, expect: expect.0 };
            author.propose(&app.consensus, Command::SetCloudInit(Box::new(set))).await?
        }
        Err(missing) => author.replay_or(&app.consensus, ControlError::Missing(missing)).await?,
    };
    let done = propose::expect(committed, |reply| match reply {
        Reply::Vm(vm) => Some(*vm),
        _ => None,
    })?;
    Ok(done.map(|vm| (vm.id, saved(&vm, warnings))))
}

/// Checks whether [`set`] would succeed, using this node's copy of the state.
pub(crate) async fn preview(
    app: &App,
    scope: &Scope,
    name: VmRef,
    settings: wire::CloudInit,
    rerun: bool,
    unchecked: Unchecked,
    expect: IfMatch,
) -> Result<(VmId, wire::CloudInitSaved), Failure> {
    let cloud_init = model(settings);
    let found = find(app, scope, name).await?;
    let warnings = documents::of_vm(&cloud_init, found.as_ref().ok().map(|(vm, _)| &vm.spec.cloud_init), unchecked)?;
    let (vm, _) = found.map_err(ControlError::Missing)?;
    let set = SetCloudInit { vm: vm.id, cloud_init, rerun, expect: expect.0 };
    propose::dry_run(&app.consensus, scope, move |view| view.try_set_cloud_init(&set)).await?;
    Ok((vm.id, saved(&vm, warnings)))
}

pub(crate) async fn set_defaults(
    app: &App,
    author: &Author,
    settings: wire::CloudDefaults,
    expect: IfMatch,
) -> Result<Done<wire::CloudInitSaved>, Failure> {
    let (command, warnings) = defaults_command(settings, expect.0)?;
    let committed = author.propose(&app.consensus, command).await?;
    let done = propose::expect(committed, |reply| match reply {
        Reply::CloudDefaults(defaults) => Some(*defaults),
        _ => None,
    })?;
    let saved = |CloudDefaults { generation, .. }| wire::CloudInitSaved { generation, instance_id: None, warnings };
    Ok(done.map(saved))
}

/// Also returns the warnings about the documents.
pub(crate) fn defaults_command(
    settings: wire::CloudDefaults,
    expect: Option<Generation>,
) -> Result<(Command, Vec<String>), Failure> {
    let (user_data, vendor_data) = (settings.user_data.map(|data| data.0), settings.vendor_data.map(|data| data.0));
    let warnings = documents::of_cluster(user_data.as_ref(), vendor_data.as_ref())?;
    Ok((Command::SetCloudDefaults(Box::new(SetCloudDefaults { user_data, vendor_data, expect })), warnings))
}

fn model(settings: wire::CloudInit) -> CloudInit {
    let wire::CloudInit { user_data, network_config, ssh_keys, datasource, imds } = settings;
    CloudInit {
        user_data: user_data.map(|data| data.0),
        network_config: network_config.map(|data| data.0),
        ssh_keys,
        datasource,
        imds,
    }
}

fn saved(vm: &Vm, warnings: Vec<String>) -> wire::CloudInitSaved {
    wire::CloudInitSaved { generation: vm.generation, instance_id: Some(vm.instance_id()), warnings }
}
