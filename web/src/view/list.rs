//! Caches the list of all VMs until something in it changes, because every open panel requests the same list again and
//! again.
//!
//! ```text
//!   records   as of an applied log index             read again when the replica has advanced
//!   json      of the records and observations        written again when either has changed
//! ```
//!
//! The answer is the same as if the replica and the observations were read for each request. The cached data is never
//! older than the index stored with it. Nothing that depends on the time may be cached here, and of the caller only
//! whether it may read documents. After the first request the cache takes about 2 KiB of memory for each VM.

use super::{document_digests::DigestKey, event::DocumentAccess};
use crate::{caller::Caller, problem::Failure, request::conditional::Whole};
use bytes::Bytes;
use serde::Serializer as _;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::Mutex;
use waifud_api::{
    filter::Filter,
    page::{Page, PageQuery},
    vm as wire,
};
use waifud_consensus::{
    Handle,
    state::{ReadError, View, VmBrief},
};
use waifud_control::{
    Control,
    error::ControlError,
    ports::Observed,
    safety,
    view::vm::{merge_brief, node_names},
};
use waifud_model::{
    ids::NodeId,
    name::{NodeName, VmName},
    vm::Vm,
};

/// All VMs by name, and their owners' names.
#[derive(Debug)]
pub(crate) struct Records {
    vms: Vec<VmBrief>,
    nodes: BTreeMap<NodeId, NodeName>,
    key: DigestKey,
}

impl Records {
    /// All VMs by name.
    pub(crate) fn vms(&self) -> impl Iterator<Item = &Vm> {
        self.vms.iter().map(|brief| &brief.vm)
    }

    fn read(view: &View<'_>) -> Result<Self, ReadError> {
        Ok(Self { vms: view.vms_brief()?, nodes: node_names(view)?, key: DigestKey::read(view)? })
    }

    fn shown<'a>(&'a self, observed: &'a Observed, access: DocumentAccess) -> impl Iterator<Item = wire::Vm> {
        self.vms.iter().filter_map(move |vm| {
            let mut shown = merge_brief(vm, self.nodes.get(&vm.vm.node)?.clone(), observed);
            if !access.of_vms() {
                self.key.hide(&mut shown);
            }
            Some(shown)
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct VmList(Mutex<Option<Kept>>);

#[derive(Debug)]
struct Kept {
    index: u64,
    records: Arc<Records>,
    /// For callers who may not read the documents of VMs, and for those who may.
    json: [Option<(Arc<Observed>, Bytes, Whole)>; 2],
}

impl VmList {
    /// The records, from the cache if they are current.
    pub(crate) async fn records(&self, consensus: &Handle) -> Result<Arc<Records>, Failure> {
        let mut kept = self.0.lock().await;
        Ok(current(&mut kept, consensus).await?.records.clone())
    }

    /// All VMs as JSON, with its `ETag`. The tag is cached too: hashing ten thousand VMs takes longer than the rest of
    /// a cached answer.
    pub(crate) async fn json(
        &self,
        consensus: &Handle,
        observed: Arc<Observed>,
        access: DocumentAccess,
    ) -> Result<(Bytes, Whole), Failure> {
        // The lock is held while reading and writing, because concurrent requests want the same result.
        let mut kept = self.0.lock().await;
        let Kept { records, json: [hidden, open], .. } = current(&mut kept, consensus).await?;
        let written = if access.of_vms() { open } else { hidden };
        if let Some((of, json, tag)) = &*written
            && Arc::ptr_eq(of, &observed)
        {
            return Ok((json.clone(), tag.clone()));
        }
        let mut json = Vec::new();
        let list = serde_json::Serializer::new(&mut json).collect_seq(records.shown(&observed, access));
        list.map_err(|_| ControlError::Internal("a list cannot be written"))?;
        let tag = Whole::of(&json);
        let json = Bytes::from(json);
        *written = Some((observed, json.clone(), tag.clone()));
        Ok((json, tag))
    }

    /// One page of the VMs that the caller sees and that match a filter, ordered by name.
    pub(crate) async fn matching(
        &self,
        control: &Control,
        caller: &Caller,
        filter: &Filter,
        page: &PageQuery<VmName>,
    ) -> Result<Page<wire::Vm>, Failure> {
        let (records, observed) = (self.records(&control.consensus).await?, control.observed());
        let lines =
            if filter.asks_for_safety() { safety::view::all(control, &caller.scope).await? } else { Vec::new() };
        let safety: BTreeMap<_, _> = lines.into_iter().map(|line| (line.id, line.state)).collect();
        let hidden = records.vms().filter(|vm| !caller.scope.has(&vm.spec.labels)).map(|vm| vm.name.clone()).collect();
        let shown = records.shown(&observed, DocumentAccess::of(caller)).map(|mut vm| {
            super::start_order::leave_out(&mut vm, &hidden);
            vm
        });
        Ok(Page::of(
            shown.filter(|vm| caller.scope.has(&vm.labels) && filter.matches(vm, safety.get(&vm.id).copied())),
            page,
        ))
    }
}

/// The cache entry, read again if the replica has advanced.
async fn current<'a>(kept: &'a mut Option<Kept>, consensus: &Handle) -> Result<&'a mut Kept, Failure> {
    // The index is taken before the state is read. If the state is newer, it is read once more than necessary, but
    // changes are never missed.
    let index = consensus.applied().borrow().index;
    let now = match kept.take().filter(|kept| kept.index == index) {
        Some(kept) => kept,
        None => {
            let records = consensus.read(Records::read).await?;
            Kept { index, records: Arc::new(records), json: [None, None] }
        }
    };
    Ok(kept.insert(now))
}
