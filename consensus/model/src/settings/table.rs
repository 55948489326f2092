//! One row for each plain setting of a VM.

/// The table of the plain settings, in three groups. Calls the macro `$then` with `$with` and all rows.
///
/// | column | meaning |
/// |---|---|
/// | `type` | the type; its text form is its `Display` |
/// | `json` | the JSON type in the API's description: `bool`, `String`, or an enum of `waifud_api::schema` |
/// | `default` | the value of a new VM |
/// | `missing` | the function that returns the default, which serde calls for a missing field |
/// | `omitted` | the function that tells serde to leave a value out of a request |
/// | `takes` | when a running guest gets a new value |
/// | `scoped` | whether a token with a scope may change it: a [`Scoped`](crate::settings::Scoped) |
/// | `optional` | records may lack it; the [feature level](crate::level) that a value other than the default needs |
///
/// An `optional` value is left out of the log while it is the default, so that all nodes store the same bytes, even if their
/// version lacks the setting. Its `omitted` must therefore be true for the default and for nothing else. New rows are `optional`.
#[macro_export]
macro_rules! vm_settings {
    (($($then:tt)+) $with:tt) => {
        $($then)+! { $with
            // Settings of the record. New ones go to the end.
            upkeep {
                /// A description, at most 1024 bytes. An empty one removes it.
                description {
                    type: String, json: String, default: String::new(), takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::description", omitted: "String::is_empty",
                }
                /// If true, the VM cannot be deleted or recreated, and none of its disks can be deleted.
                protected {
                    type: bool, json: bool, default: false, takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::protected", omitted: "std::ops::Not::not",
                }
                /// Whether it starts when its host starts; true by default.
                autostart {
                    type: bool, json: bool, default: true, takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::autostart", omitted: "Clone::clone",
                }
                /// Labels that its node must have, such as `disk=nvme,room=a`. A change does not move the VM.
                node_labels {
                    type: $crate::labels::RequiredLabels, json: String,
                    default: $crate::labels::RequiredLabels::default(), takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::node_labels",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// The key of one of its labels. Where possible, it is placed apart from VMs with the same value of
                /// that label. A change does not move the VM.
                spread {
                    type: String, json: String, default: String::new(), takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::spread", omitted: "String::is_empty",
                    optional: BASE,
                }
                /// `automatic` lets another node start it when its node is lost. It needs a replica, or all disks on
                /// Ceph or NFS. With a replica, the last writes are lost, and its guest is cut off the network 20 seconds after
                /// its node loses the others. It is `manual` unless a safety rule covers the VM. A request with `manual` wins
                /// over the rules, and one with `default` returns to them.
                failover {
                    type: $crate::failover::FailoverPolicy, json: String,
                    default: $crate::failover::FailoverPolicy::Manual, takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::failover",
                    omitted: "waifud_model::failover::FailoverPolicy::is_manual", optional: BASE,
                }
                /// Names of VMs, separated by commas. While one of them is starting, it waits for at most five minutes.
                start_after {
                    type: $crate::name::Names<$crate::name::VmName>, json: String,
                    default: Default::default(), takes: AtOnce, scoped: Limited,
                    missing: "waifud_model::settings::default::start_after",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// The most writes that an automatic failover to its replica may lose, as a time such as `5m`. The default
                /// is that of its safety rules, or twice the time between two rounds and 80 seconds.
                max_loss {
                    type: $crate::lease::MaxLoss, json: String,
                    default: Default::default(), takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::max_loss",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// What it reaches: `all` (the default); `internet`, but no private network, no network of a host and no VM;
                /// or `none`. Rules that name its labels still let it reach VMs.
                outside {
                    type: $crate::firewall::Outside, json: String,
                    default: $crate::firewall::Outside::All, takes: AtOnce,
                    scoped: Tighter(|spec| (!spec.outside.is_all()).then_some(u64::from(spec.outside < $crate::firewall::Outside::None))),
                    missing: "waifud_model::settings::default::outside",
                    omitted: "waifud_model::firewall::Outside::is_all", optional: BASE,
                }
                /// Labels such as `team=web`. With `outside: internet`, it still reaches the VMs that have all of them, if
                /// their rules allow that.
                also_reaches {
                    type: $crate::labels::RequiredLabels, json: String,
                    default: Default::default(), takes: AtOnce, scoped: Limited,
                    missing: "waifud_model::settings::default::also_reaches",
                    omitted: "waifud_model::settings::is_blank", optional: FIFTH,
                }
                /// Names of devices, separated by commas, whose data is saved in another way or not needed. Backups leave out
                /// all disks and directories of the host; for any that is not named here, their state is `partial`.
                backup_without {
                    type: $crate::name::Names<$crate::name::DeviceName>, json: String,
                    default: Default::default(), takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::backup_without",
                    omitted: "waifud_model::settings::is_blank", optional: FIFTH,
                }
                /// If true, its labels bring it no connections of a forward, and no rule admits it as a source. They still
                /// close and isolate it. Copies, and VMs that a restore has replaced, begin like this.
                passive {
                    type: bool, json: bool, default: false, takes: AtOnce, scoped: Limited,
                    missing: "waifud_model::settings::default::passive", omitted: "std::ops::Not::not",
                    optional: FIFTH,
                }
                /// Addresses of the cluster's network that the guest may use besides its own, separated by commas. VMs can share
                /// one, as keepalived and kube-vip do.
                further_addresses {
                    type: $crate::name::Names<std::net::Ipv4Addr>, json: String,
                    default: Default::default(), takes: LiveOrNextStart, scoped: Limited,
                    missing: "waifud_model::settings::default::further_addresses",
                    omitted: "waifud_model::settings::is_blank", optional: FIFTH,
                }
                /// For an app: when it takes newer images, such as `sun 04:00`, in the cluster's time zone. Empty means never.
                update_at {
                    type: $crate::app::UpdateTimes, json: String,
                    default: Default::default(), takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::update_at",
                    omitted: "waifud_model::settings::is_blank", optional: FIFTH,
                }
                /// For an app: whether the updates at `update_at` also take the newest version of its template.
                update_system {
                    type: bool, json: bool, default: false, takes: AtOnce, scoped: Free,
                    missing: "waifud_model::settings::default::update_system", omitted: "std::ops::Not::not",
                    optional: FIFTH,
                }
            }
            // A group of its own, because stored records have it before the others, and events after them.
            restart {
                /// What to do when the guest stops by itself.
                restart {
                    type: $crate::vm::RestartPolicy, json: RestartPolicy, default: $crate::vm::RestartPolicy::OnFailure,
                    takes: AtOnce, scoped: Free, missing: "waifud_model::settings::default::restart",
                    omitted: "waifud_model::settings::never",
                }
            }
            // Settings that the guest sees as its hardware. New ones go to the end.
            hardware {
                /// The firmware; `bios` by default.
                firmware {
                    type: $crate::hardware::Firmware, json: Firmware, default: $crate::hardware::Firmware::Bios,
                    takes: NextStart, scoped: Free, missing: "waifud_model::settings::default::firmware",
                    omitted: "waifud_model::settings::never",
                }
                /// The CPU model that the guest sees: `host`, a model that libvirt knows (`virsh cpu-models`), or a
                /// baseline such as `x86-64-v3`. By default, a new VM gets the highest baseline that all nodes have.
                cpu_model {
                    type: $crate::hardware::CpuModel, json: String, default: $crate::hardware::CpuModel::default(),
                    takes: NextStart, scoped: Free, missing: "waifud_model::hardware::CpuModel::unspecified",
                    omitted: "waifud_model::hardware::CpuModel::is_unspecified",
                }
                /// The machine type that the guest keeps, such as `pc-q35-7.2`, or `newest` for that of its node at
                /// each start. By default, a new VM gets the newest one that all nodes have.
                machine {
                    type: $crate::hardware::MachineType, json: String,
                    default: $crate::hardware::MachineType::default(), takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::machine",
                    omitted: "waifud_model::hardware::MachineType::is_newest", optional: BASE,
                }
                /// The pool of the root disk, and of new data disks. A change moves the root disk.
                pool {
                    type: $crate::name::PoolName, json: String, default: $crate::name::PoolName::default(),
                    takes: AtOnce, scoped: Free, missing: "waifud_model::settings::default::pool",
                    omitted: "waifud_model::name::PoolName::is_default", optional: BASE,
                }
                /// The MAC addresses of the network cards on bridges, in their order and separated by commas. `auto`
                /// stands for an address that waifud assigns.
                macs {
                    type: $crate::hardware::CardMacs, json: String, default: $crate::hardware::CardMacs::default(),
                    takes: LiveOrNextStart, scoped: Limited, missing: "waifud_model::settings::default::macs",
                    omitted: "waifud_model::hardware::CardMacs::is_empty", optional: BASE,
                }
                /// The bus of the disks: `virtio` (the default), `scsi`, `sata` or `ide`.
                disk_bus {
                    type: $crate::hardware::DiskBus, json: String, default: $crate::hardware::DiskBus::Virtio,
                    takes: NextStart, scoped: Free, missing: "waifud_model::settings::default::disk_bus",
                    omitted: "waifud_model::hardware::DiskBus::is_virtio", optional: BASE,
                }
                /// The model of the network cards: `virtio` (the default), `e1000e`, `e1000`, `rtl8139` or `vmxnet3`.
                card_model {
                    type: $crate::hardware::CardModel, json: String, default: $crate::hardware::CardModel::Virtio,
                    takes: NextStart, scoped: Free, missing: "waifud_model::settings::default::card_model",
                    omitted: "waifud_model::hardware::CardModel::is_virtio", optional: BASE,
                }
                /// Where the guest looks for a system to start: some of `disk`, `cd` and `network`, separated by commas.
                /// The default is `disk,cd`.
                boot_order {
                    type: $crate::hardware::BootOrder, json: String, default: $crate::hardware::BootOrder::default(),
                    takes: NextStart, scoped: Free, missing: "waifud_model::settings::default::boot_order",
                    omitted: "waifud_model::hardware::BootOrder::is_usual", optional: BASE,
                }
                /// `windows` gives the guest Hyper-V's interfaces and a clock in local time. A new VM also gets Secure Boot
                /// and a TPM. The default is `other`.
                os {
                    type: $crate::hardware::GuestOs, json: String,
                    default: Default::default(), takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::os",
                    omitted: "waifud_model::hardware::GuestOs::is_other", optional: BASE,
                }
                /// Whether UEFI starts only what is signed with Microsoft's keys. It needs the firmware `uefi`.
                secure_boot {
                    type: bool, json: bool, default: false, takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::secure_boot", omitted: "std::ops::Not::not",
                    optional: BASE,
                }
                /// Whether the guest has a TPM 2.0. Its contents are kept while this is off.
                tpm {
                    type: bool, json: bool, default: false, takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::tpm", omitted: "std::ops::Not::not",
                    optional: BASE,
                }
                /// The time zone of the guest's hardware clock, such as `Europe/Berlin`. Without one, it shows UTC.
                time_zone {
                    type: $crate::hardware::TimeZone, json: String,
                    default: Default::default(), takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::time_zone",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// Whether the guest can run VMs itself. In place of a baseline, it then sees its host's CPU.
                nested {
                    type: bool, json: bool, default: false, takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::nested", omitted: "std::ops::Not::not",
                    optional: BASE,
                }
                /// The memory of the video card: `16M` (the default), `32M` for a 4K screen, and so on up to `256M`.
                video_memory {
                    type: $crate::size::OptionalSize, json: String,
                    default: Default::default(), takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::video_memory",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// The most bytes that all its disks read and write in a second, such as `100M`.
                disk_rate {
                    type: $crate::size::OptionalSize, json: String,
                    default: Default::default(), takes: LiveOrNextStart,
                    scoped: Tighter(|spec| spec.hardware.disk_rate.get().map($crate::size::ByteSize::as_bytes)),
                    missing: "waifud_model::settings::default::disk_rate",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// The most operations of all its disks in a second; 0 means no limit.
                disk_iops {
                    type: u32, json: u32,
                    default: 0, takes: LiveOrNextStart,
                    scoped: Tighter(|spec| Some(spec.hardware.disk_iops.into()).filter(|most| *most > 0)),
                    missing: "waifud_model::settings::default::disk_iops",
                    omitted: "waifud_model::settings::is_zero", optional: BASE,
                }
                /// The most bytes that each network card sends, and receives, in a second, such as `10M`.
                net_rate {
                    type: $crate::size::OptionalSize, json: String,
                    default: Default::default(), takes: LiveOrNextStart,
                    scoped: Tighter(|spec| spec.hardware.net_rate.get().map($crate::size::ByteSize::as_bytes)),
                    missing: "waifud_model::settings::default::net_rate",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// The VLANs of the network cards on bridges, in their order and separated by commas: `20` is untagged,
                /// `+30-39` are tagged, `20+30-39` is both, and `none` stands for a card without.
                vlans {
                    type: $crate::hardware::CardVlans, json: String,
                    default: Default::default(), takes: LiveOrNextStart, scoped: Limited,
                    missing: "waifud_model::settings::default::vlans",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// Names of devices of its node, separated by commas.
                devices {
                    type: $crate::name::Names<$crate::name::DeviceName>, json: String,
                    default: Default::default(), takes: LiveOrNextStart, scoped: Limited,
                    missing: "waifud_model::settings::default::devices",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// Whether it has a card in the cluster's network; true by default. Without one, its `ip` and `mac` stay
                /// reserved and unused, and its name does not resolve. That needs the datasource `no_cloud`.
                cluster_card {
                    type: bool, json: bool, default: true, takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::cluster_card", omitted: "Clone::clone",
                    optional: BASE,
                }
                /// Features that are added to a baseline if the node has them, such as `pclmulqdq,sha-ni`. A new VM with the
                /// default CPU model gets those that all nodes have. Another model removes them, unless they are given too.
                cpu_features {
                    type: $crate::hardware::CpuFeatures, json: String,
                    default: Default::default(), takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::cpu_features",
                    omitted: "waifud_model::settings::is_blank", optional: BASE,
                }
                /// Whether its virtio cards and disks have a queue for each CPU, up to eight. New VMs have that.
                multiqueue {
                    type: bool, json: bool, default: false, takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::multiqueue", omitted: "std::ops::Not::not",
                    optional: BASE,
                }
                /// Whether a guest on x86 has a VM generation ID, by which it notices a restore or a copy. New VMs have one.
                generation_id {
                    type: bool, json: bool, default: false, takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::generation_id", omitted: "std::ops::Not::not",
                    optional: BASE,
                }
                /// Whether a guest on x86 boots with just its memory, and gets more through a virtio-mem device. New VMs have
                /// that. Otherwise, and below 512 MiB, it boots with its maximum, and a balloon takes the rest.
                virtio_mem {
                    type: bool, json: bool, default: false, takes: NextStart, scoped: Free,
                    missing: "waifud_model::settings::default::virtio_mem", omitted: "std::ops::Not::not",
                    optional: FIFTH,
                }
                /// Whether its cards on bridges may send from any MAC address, as CARP, macvlan and VMs inside it need.
                any_mac {
                    type: bool, json: bool, default: false, takes: NextStart, scoped: Limited,
                    missing: "waifud_model::settings::default::any_mac", omitted: "std::ops::Not::not",
                    optional: FIFTH,
                }
            }
        }
    };
}
