//! The small files in a node's data directory. The paths, the manual's list and the doctor's check follow from this table.

use waifud_common::side_file::{Damage::*, SideFile};

pub const ID: SideFile = SideFile {
    path: "id",
    holds: "the id by which pools name this directory as their owner",
    is_json: false,
    damage: Skipped("it is made again from the node's key"),
};
pub const PEERS: SideFile = SideFile {
    path: "cluster/peers",
    holds: "the members to ask first, until the node's own state has them",
    is_json: true,
    damage: Fails {
        effect: "waifud does not start",
        remedy: "delete it. If this node then finds no other one, remove it from the cluster and let it join \
                 again",
    },
};
pub const MEMBERS: SideFile = SideFile {
    path: "cluster/members",
    holds: "the last known members",
    is_json: true,
    damage: Skipped("`waifud rejoin` cannot find them there"),
};
pub const ADDRESSES: SideFile = SideFile {
    path: "cluster/addresses",
    holds: "where nodes were reached after their address changed",
    is_json: false,
    damage: Skipped("they are dialled at their recorded addresses"),
};
pub const GOSSIP_GENERATION: SideFile = SideFile {
    path: "cluster/gossip-generation",
    holds: "a number that grows with each start",
    is_json: false,
    damage: Skipped("it is taken from the clock"),
};
pub const LEVEL: SideFile = SideFile {
    path: "cluster/level",
    holds: "since when the node has run a version of its feature level",
    is_json: false,
    damage: Skipped("the wait for the next level begins again"),
};
pub const DRILL: SideFile =
    SideFile { path: "cluster/drill", holds: "that this is a recovery drill", is_json: false, damage: Harmless };
pub const OVERRIDES: SideFile = SideFile {
    path: "cluster/overrides.json",
    holds: "power commands that were given without a quorum",
    is_json: true,
    damage: Fails {
        effect: "waifud does not start",
        remedy: "delete it, and repeat any start or stop that you gave this node while it had no quorum",
    },
};
pub const SHUTDOWN: SideFile = SideFile {
    path: "cluster/shutdown.json",
    holds: "a request to power the host off, and the guests that it has stopped",
    is_json: true,
    damage: Skipped("the host stays on, and those guests may stay off"),
};
pub const OUTBOX: SideFile = SideFile {
    path: "cluster/outbox.json",
    holds: "messages that are not sent, and alerts that the state lacks",
    is_json: true,
    damage: Skipped("messages are lost, or sent twice"),
};
pub const TASKS: SideFile = SideFile {
    path: "cluster/tasks.json",
    holds: "running tasks, and those of the last day",
    is_json: true,
    damage: Skipped("earlier tasks are not listed"),
};
pub const USAGE: SideFile = SideFile {
    path: "cluster/usage",
    holds: "the charts of the node and its guests",
    is_json: false,
    damage: Skipped("the charts begin again"),
};
pub const ACKNOWLEDGED: SideFile = SideFile {
    path: "cluster/acknowledged.json",
    holds: "the warnings that no longer count",
    is_json: true,
    damage: Skipped("they count again"),
};
pub const EXPIRIES: SideFile = SideFile {
    path: "cluster/expiries.json",
    holds: "how long this node has still to run before each VM may expire",
    is_json: true,
    damage: Skipped("VMs expire later"),
};
pub const HOST_NETWORKS: SideFile = SideFile {
    path: "cluster/networks.json",
    holds: "the hosts' networks that are not private",
    is_json: true,
    damage: Skipped("VMs with `--outside internet` reach those of a host until it is heard again"),
};
pub const CLOSED: SideFile = SideFile {
    path: "cluster/closed.json",
    holds: "all addresses of the nodes, and the servers of pools and targets",
    is_json: true,
    damage: Skipped("VMs reach those of a node until it is heard again"),
};
pub const RECORD: SideFile = SideFile {
    path: "records/*.json",
    holds: "the last record of a VM that this node acted on",
    is_json: true,
    damage: Skipped("the node cannot notice that an older state of that VM is put back"),
};
pub const RULE: SideFile = SideFile {
    path: "records/*.rules/*",
    holds: "the last retention rule that this node had recorded",
    is_json: true,
    damage: Skipped("the node cannot notice that an older rule is put back"),
};
pub const FROZEN: SideFile =
    SideFile { path: "frozen/*", holds: "that a guest's file systems may be frozen", is_json: false, damage: Harmless };
pub const SCREENS: SideFile = SideFile {
    path: "cluster/screens/*",
    holds: "the pictures of this node's boot tests",
    is_json: false,
    damage: Skipped("that picture is lost"),
};
pub const RESTORING: SideFile = SideFile {
    path: "restoring/*",
    holds: "that the disks of a restore are incomplete, and go after a crash",
    is_json: false,
    damage: Harmless,
};
/// Without it, this node could resume a guest that also runs on the other one.
pub const MOVE: SideFile = SideFile {
    path: "migrations/*.json",
    holds: "a move that this node has not cleared up after",
    is_json: true,
    damage: Fails {
        effect: "waifud does not start",
        remedy: "its name is the id of a VM that was moving. Cancel that through another node (waifuctl migrate \
                 ID --cancel). If waifuctl show names another node than this one, end any guest here (virsh \
                 destroy ID). Then delete the file",
    },
};
pub const LEASE: SideFile = SideFile {
    path: "leases/*.json",
    holds: "that a guest may send only while its lease is renewed",
    is_json: true,
    damage: Skipped("the node gives that lease back; until it can, the guest is not cut off"),
};
pub const PROMISE: SideFile = SideFile {
    path: "promises/*.json",
    holds: "a lease that this node has given for a replica",
    is_json: true,
    damage: Skipped("the VM does not fail over by itself until its node renews the lease"),
};
pub const TREE: SideFile = SideFile {
    path: "volumes/*.tree.json",
    holds: "which files make up a VM's disks and snapshots",
    is_json: true,
    damage: Fails {
        effect: "its VM does not start",
        remedy: "put it back from a copy, together with the VM's disks. Otherwise, on the VM's own node, use its replica \
                 or restore a backup. On the node of its replica: waifuctl replicate VM --off; delete what waifuctl disk \
                 list --unclaimed shows of it here; waifuctl replicate VM",
    },
};
pub const DELETED_VM: SideFile = SideFile {
    path: "volumes/deleted/*/vm.json",
    holds: "the last record of a deleted VM",
    is_json: true,
    damage: Fails {
        effect: "its VM cannot be undeleted, and no deleted disks expire",
        remedy: "waifud writes it again within a minute if it still knows the VM. Otherwise put it back from a copy, \
                 or delete it: the VM's disks then stay in waifuctl disk list, for disk export, disk to-vm or disk delete",
    },
};
pub const RUN_TIME: SideFile = SideFile {
    path: "volumes/deleted/seconds",
    holds: "how long the node has run, by which deleted disks expire",
    is_json: false,
    damage: Skipped("they are kept longer"),
};
pub const OLD_COPY: SideFile = SideFile {
    path: "volumes/moved/*.json",
    holds: "whose copy a move has left in `moved/ID`",
    is_json: true,
    damage: Skipped(
        "it is written again within a minute; the copy is then listed under its VM's id, and never expires",
    ),
};
pub const POOL_CLAIM: SideFile = SideFile {
    path: "volumes.made/*.claim",
    holds: "what this directory has had to do with a pool",
    is_json: true,
    damage: Fails { effect: "the pool is unavailable", remedy: "delete it" },
};
pub const CLUSTER_POOLS: SideFile = SideFile {
    path: "volumes.made/cluster-pools.json",
    holds: "the pools of the cluster that this node has opened",
    is_json: true,
    damage: Skipped("it opens those that the cluster has now"),
};
pub const OUTSIDE_DISK: SideFile = SideFile {
    path: "volumes.outside/*.qcow2",
    holds: "the path of an imported disk",
    is_json: true,
    damage: Fails {
        effect: "its VM does not start",
        remedy: "put it back from a copy; or delete it and its VM, whose files stay, and import those again",
    },
};

pub const ALL: &[SideFile] = &[
    ID,
    PEERS,
    MEMBERS,
    ADDRESSES,
    GOSSIP_GENERATION,
    LEVEL,
    DRILL,
    OVERRIDES,
    SHUTDOWN,
    OUTBOX,
    TASKS,
    USAGE,
    ACKNOWLEDGED,
    EXPIRIES,
    HOST_NETWORKS,
    CLOSED,
    RECORD,
    RULE,
    FROZEN,
    SCREENS,
    RESTORING,
    MOVE,
    LEASE,
    PROMISE,
    TREE,
    DELETED_VM,
    RUN_TIME,
    OLD_COPY,
    POOL_CLAIM,
    CLUSTER_POOLS,
    OUTSIDE_DISK,
];
