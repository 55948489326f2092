//! Tests with real guests: QEMU under libvirt on the hosts of a lab, managed by real daemons. They check what a user would notice:
//! whether a VM runs, on which node and at which address, and what happens to it when something else fails.
//!
//! Starting such a cluster takes seconds, so each test takes one cluster through many steps.

mod agent;
mod backups;
mod cache;
mod cells;
mod ceph;
mod console;
mod console_lost;
mod datasources;
mod defaults;
mod disks;
mod doctor;
mod firewall;
mod foreign;
mod foreign_changes;
mod forwards;
mod further;
mod growth;
mod guest;
mod hardware;
mod import;
mod import_files;
mod incidents;
mod installer;
mod killed;
mod laptop;
mod leases;
mod life;
mod metadata;
mod move_faults;
mod moves;
mod names;
mod network;
mod overcommit;
mod overrides;
mod owners;
mod panel;
mod pools;
mod reboots;
mod refresh;
mod releases;
mod replicas;
mod settings;
mod shell;
mod snapshots;
mod support;
mod survival;
mod tofu;
mod tools;
mod unequal;
mod upgrade;
mod verbs;
mod windows;
mod without_libvirt;
