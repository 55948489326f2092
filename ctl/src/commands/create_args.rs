//! The arguments of `create`, and how they become API requests.

use super::change_args::{OrNone, or_none};
use super::{
    hardware_args::{self, CardArg, HardwareArgs},
    selection::labels,
    shared_args::{FirmwareArg, Restart, required_labels},
};
use crate::{
    complete,
    documents::{DatasourceArg, ImdsArg, Sources, ssh_keys},
    exit::Failure,
    settings::{Defaults, Key},
    typed::{one_or_more, size},
    wait::Goal,
};
use std::{collections::BTreeMap, net::Ipv4Addr, path::PathBuf};
use waifud_api::{
    exit::Exit,
    session::Session,
    template::TemplateSelector,
    vm::{StatedDefaults, VmCreate},
    vm_change::VmUpdate,
};
use waifud_model::{
    app,
    cloud_init::CloudInit,
    expiry::Life,
    failover::FailoverPolicy,
    firewall::Outside,
    forward::Ports,
    hardware::{BootOrder, CardMacs, CardModel, CpuModel, DiskBus},
    labels::{Label, Labels},
    name::{DiskName, NameError, NodeName, PoolName, TemplateName, VmName},
    set_plain,
    size::ByteSize,
    vm_setting_names,
};

const STATES: [(Goal, &str); 4] = [
    (Goal::Running, "The VM runs"),
    (Goal::Reachable, "Its guest is reachable at its address"),
    (Goal::Ssh, "Its SSH server answers"),
    (Goal::CloudInit, "Its cloud-init has finished: reported by the guest or by its guest agent"),
];

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("what").multiple(true)))]
pub(crate) struct Args {
    /// Template for the root disk, or one of its versions (NAME@VERSION). With an ISO, the disk is empty and the installer starts
    #[arg(short, long, value_name = "TEMPLATE[@VERSION]", add = complete::templates())]
    pub(super) template: Option<TemplateSelector>,
    /// Name of the VM [default: a generated name]
    #[arg(short, long)]
    pub(super) name: Option<VmName>,
    #[arg(value_name = "NAME", conflicts_with = "name", hide = true)]
    pub(super) first_word: Option<VmName>,
    /// Memory: 512M, 4G [default: 512M, or what its system needs]
    #[arg(short, long, value_name = "SIZE", value_parser = size)]
    memory: Option<ByteSize>,
    /// Virtual CPUs [default: 1, or what its system needs]
    #[arg(short, long, value_name = "COUNT", value_parser = one_or_more)]
    cpus: Option<u32>,
    /// Size of the root disk, or of an app's data disk [default: 10G, or what its template or its system needs]
    #[arg(short, long, value_name = "SIZE", value_parser = size)]
    disk: Option<ByteSize>,
    /// Node to place the VM on [default: the cluster chooses]
    #[arg(short = 'N', long, add = complete::nodes())]
    node: Option<NodeName>,
    /// Label that its node must have; may be given several times
    #[arg(long, value_name = "KEY=VALUE")]
    node_label: Vec<String>,
    /// Key of one of its labels; VMs with the same value go to different nodes where possible
    #[arg(long, value_name = "LABEL")]
    spread: Option<String>,
    /// With automatic, another node starts it when its node is lost; needs Ceph, NFS or a safety rule with a replica [default: as the rules say, or manual]
    #[arg(long, value_name = "manual|automatic")]
    failover: Option<FailoverPolicy>,
    /// Its address: any free one of the cluster's range [default: one of its node's subnet]
    #[arg(long, value_name = "IP")]
    address: Option<Ipv4Addr>,
    /// File with cloud-init user-data, passed on unchanged; - is stdin
    #[arg(short, long, value_name = "FILE")]
    user_data: Option<PathBuf>,
    /// Answer file for the installer of Windows. It takes the place of the user-data, and the guest gets it on a CD
    #[arg(long, value_name = "FILE", conflicts_with_all = ["user_data", "network_config"])]
    unattend: Option<PathBuf>,
    /// File with cloud-init network-config, passed on unchanged [default: the guest uses DHCP]
    #[arg(long, value_name = "FILE")]
    network_config: Option<PathBuf>,
    /// Store user-data and network-config even if they fail the checks
    #[arg(long)]
    pub(crate) unchecked: bool,
    /// Cloud platform to present to the guest [default: no_cloud]
    #[arg(long, value_enum)]
    datasource: Option<DatasourceArg>,
    /// Which EC2 metadata requests to accept [default: any]
    #[arg(long, value_enum)]
    imds: Option<ImdsArg>,
    /// File with OpenSSH public keys for the default user; may be given several times
    #[arg(long, value_name = "FILE")]
    pub(super) ssh_key: Vec<PathBuf>,
    /// Do not use the default keys, which waifuctl config set ssh-keys FILE sets
    #[arg(long, conflicts_with = "ssh_key")]
    no_ssh_key: bool,
    /// Label for the VM; may be given several times
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// What to do when the VM stops by itself
    #[arg(long, value_enum, default_value_t)]
    restart: Restart,
    /// Description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Protect the VM from being deleted
    #[arg(long)]
    protect: bool,
    /// Do not start the VM when its host starts
    #[arg(long)]
    no_autostart: bool,
    /// Firmware type [default: bios, unless the system needs another]
    #[arg(long, value_enum)]
    pub(super) firmware: Option<FirmwareArg>,
    /// CPU model: host, x86-64-v3, or one listed by virsh cpu-models [default: what all nodes have]
    #[arg(long, value_name = "MODEL")]
    pub(super) cpu_model: Option<CpuModel>,
    /// Bus of the disks, for guests without virtio drivers: virtio, scsi, sata or ide [default: virtio]
    #[arg(long, value_name = "BUS")]
    disk_bus: Option<DiskBus>,
    /// Model of the network cards: virtio, e1000e, e1000, rtl8139 or vmxnet3 [default: virtio]
    #[arg(long, value_name = "MODEL")]
    card_model: Option<CardModel>,
    /// Where the guest looks for a system to start: some of disk, cd and network [default: disk,cd]
    #[arg(long, value_name = "DEVICE,…")]
    boot_order: Option<BootOrder>,
    /// Maximum to which its memory can grow while it runs [default: up to twice its memory]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    memory_max: Option<ByteSize>,
    /// Additional empty disk; may be given several times
    #[arg(long, value_name = "DISK=SIZE")]
    add_disk: Vec<NewDisk>,
    /// Pool for its disks; only nodes with this pool are considered [default: default]
    #[arg(long)]
    pool: Option<PoolName>,
    /// ISO image for the CD drive: a template that is an ISO
    #[arg(long, value_name = "TEMPLATE", add = complete::templates())]
    cd: Option<TemplateSelector>,
    /// ISO image for a second CD drive, or none [default: virtio-win for an installer of Windows, if there is that template]
    #[arg(long, value_name = "TEMPLATE", add = complete::templates(), value_parser = or_none::<TemplateSelector>)]
    drivers_cd: Option<OrNone<TemplateSelector>>,
    #[command(flatten)]
    pub(super) hardware: HardwareArgs,
    /// Bridge on its node for an additional network card, with VLANs as br0:20 or br0:20+30-39; may be given several times
    #[arg(long, value_name = "BRIDGE")]
    bridge: Vec<CardArg>,
    /// MAC addresses of the cards on bridges, in their order; auto lets waifud assign one
    #[arg(long, value_name = "MAC,…", requires = "bridge")]
    macs: Option<CardMacs>,
    /// Port of every host that leads to it: 8080:80, 443, 53/udp; may be given several times
    #[arg(long, value_name = "PORTS", value_delimiter = ',')]
    forward: Vec<Ports>,
    /// What it reaches: with internet no private network and no other VM; rules still let it reach VMs [default: all]
    #[arg(long, value_name = "all|internet|none")]
    pub(super) outside: Option<Outside>,
    /// With --outside internet, it still reaches the VMs that have all of these labels
    #[arg(long, value_name = "LABELS", value_parser = super::shared_args::label_list)]
    also_reaches: Option<waifud_model::labels::RequiredLabels>,
    /// Delete it after this time: 90m, 2h, 7d [default: never, or the longest life that the token allows]
    #[arg(long, value_name = "TIME|never")]
    expires: Option<Life>,
    /// Create the VM, but do not start it
    #[arg(long)]
    no_start: bool,
    /// What to wait for [default: until the guest is reachable and has fetched its cloud-init data]
    #[arg(long, value_name = "WHAT", value_parser = Goal::parser(&STATES))]
    pub(super) wait: Option<Goal>,
    /// Number of VMs to create, named NAME-1, NAME-2 and so on
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    count: u32,
    /// Succeed if there is a VM with this name already; it is not changed
    #[arg(long, requires = "name")]
    pub(super) if_not_exists: bool,
    /// Only show where the VM would be placed, and why
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Clone)]
struct NewDisk(DiskName, ByteSize);

impl std::str::FromStr for NewDisk {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, capacity) = text.split_once('=').ok_or("write DISK=SIZE, for example data=20G")?;
        let name = name.parse().map_err(|e: NameError| e.to_string())?;
        Ok(Self(name, size(capacity)?))
    }
}

impl Args {
    /// Uses the default SSH keys, unless the command line has others or refuses them. Returns their file.
    pub(super) fn use_default_keys(&mut self, defaults: &Defaults) -> Result<Option<PathBuf>, Failure> {
        let Some(file) = defaults.get(Key::SshKeys).map(PathBuf::from) else { return Ok(None) };
        if self.no_ssh_key || !self.ssh_key.is_empty() {
            return Ok(None);
        }
        if !file.exists() {
            let message = format!("the file with your default SSH keys does not exist: {}", file.display());
            let hint = "waifuctl config set ssh-keys FILE, or waifuctl config unset ssh-keys";
            return Err(Failure::ended(Exit::Usage, message, hint));
        }
        self.ssh_key.push(file.clone());
        Ok(Some(file))
    }

    pub(super) fn stated(&self) -> StatedDefaults {
        StatedDefaults {
            leaves_cpus: self.cpus.is_none(),
            leaves_memory: self.memory.is_none(),
            failover: self.failover,
            ..self.hardware.stated()
        }
        .without_others()
    }

    /// The request for the VM of an app.
    pub(super) fn app_request(self) -> Result<VmCreate, Failure> {
        let has_documents = self.user_data.is_some() || self.unattend.is_some() || self.network_config.is_some();
        for (is_given, why) in [
            (self.count > 1, "--count: create each app by itself"),
            (self.no_start, "--no-start: only a running VM can take its files"),
            (self.wait.is_some(), "--wait WHAT: the command waits until its stack is healthy"),
            (has_documents, "cloud-init documents: its system has no cloud-init"),
            (self.cd.is_some() || self.drivers_cd.is_some(), "a CD: its system is complete"),
            (
                self.template.as_ref().is_some_and(|template| !app::is_template(&template.name)),
                "this template: leave out -t",
            ),
        ] {
            if is_given {
                return Err(Failure::Usage(format!("an app cannot have {why}")));
            }
        }
        Ok(self.requests()?.0.swap_remove(0))
    }

    /// Reads all files and returns the requests, and which document came from which file.
    pub(super) fn requests(self) -> Result<(Vec<VmCreate>, Sources), Failure> {
        if self.address.is_some() && self.count > 1 {
            return Err(Failure::Usage("only one VM can have an address; leave out --count or --address".to_owned()));
        }
        if !self.forward.is_empty() && self.count > 1 {
            let how = "give them a --label such as app=web, and then: waifuctl net forward add app=web PORTS";
            return Err(Failure::Usage(format!("several VMs share a port by their labels; {how}")));
        }
        let labels = labels(self.label)?;
        let mut disks: BTreeMap<_, _> = self.add_disk.into_iter().map(|NewDisk(name, size)| (name, size)).collect();
        let invalid = |error: NameError| Failure::Usage(error.to_string());
        // The commands require a template, unless they make an app.
        let template =
            self.template.map_or_else(|| TemplateName::new(app::TEMPLATE).map(Into::into), Ok).map_err(invalid)?;
        let mut disk = self.disk;
        if let Some(size) = disk.take_if(|_| app::is_template(&template.name)) {
            disks.insert(DiskName::new(app::DATA_DISK).map_err(invalid)?, size);
        }
        let mut sources = Sources::default();
        let mut document = |field, path: Option<PathBuf>| path.map(|path| sources.read(field, &path)).transpose();
        let ((bridges, vlans), is_unattended) = (hardware_args::split(self.bridge), self.unattend.is_some());
        let mut request = VmCreate {
            name: self.name.or(self.first_word),
            cpus: self.cpus.unwrap_or(VmCreate::default_cpus()),
            memory: self.memory.unwrap_or(VmCreate::default_memory()),
            disk,
            node: self.node,
            node_labels: required_labels(&self.node_label)?,
            spread: self.spread.unwrap_or_default(),
            failover: self.failover.unwrap_or_default(),
            address: self.address,
            user_data: document("user_data", self.user_data.or(self.unattend))?,
            network_config: document("network_config", self.network_config)?,
            ssh_keys: ssh_keys(&self.ssh_key)?,
            datasource: self.datasource.map(Into::into).unwrap_or_default(),
            imds: self.imds.map(Into::into).unwrap_or_default(),
            labels,
            restart: self.restart.into(),
            description: self.description.unwrap_or_default(),
            protected: self.protect,
            autostart: !self.no_autostart,
            firmware: self.firmware.unwrap_or_default().into(),
            cpu_model: self.cpu_model.unwrap_or_else(CpuModel::unspecified),
            disk_bus: self.disk_bus.unwrap_or_default(),
            card_model: self.card_model.unwrap_or_default(),
            boot_order: self.boot_order.unwrap_or_default(),
            memory_max: self.memory_max,
            disks,
            cd: self.cd,
            pool: self.pool.unwrap_or_default(),
            macs: self.macs.unwrap_or_default(),
            bridges,
            forwards: self.forward,
            outside: self.outside.unwrap_or_default(),
            also_reaches: self.also_reaches.unwrap_or_default(),
            expires: self.expires,
            vlans,
            drivers_cd: self.drivers_cd.map(|cd| cd.0.unwrap_or_else(|| TemplateName::none().into())),
            secure_boot: self.firmware == Some(FirmwareArg::Secure),
            start: !self.no_start,
            ..VmCreate::from_template(template)
        };
        let given = VmUpdate::from(self.hardware);
        vm_setting_names! { (set_plain) { given, request } all }
        if !request.cluster_card && self.wait.is_some_and(|goal| goal != Goal::Running) {
            return Err(Failure::Usage("without the cluster's card, only --wait running is possible".to_owned()));
        }
        let user_data = request.user_data.clone().map(|data| data.0);
        if is_unattended && (CloudInit { user_data, ..CloudInit::default() }).answer_file().is_none() {
            return Err(Failure::Usage("--unattend needs an answer file of Windows: XML with <unattend>".to_owned()));
        }
        let requests = (1..=self.count).map(|number| numbered(&request, number, self.count)).collect::<Result<_, _>>();
        Ok((requests?, sources))
    }
}

/// Adds the labels of the token's scope. Unless the user has chosen what the VM reaches, that yields to the token's limit.
pub(super) fn in_scope(session: &Session, request: VmCreate, chooses_outside: bool) -> Result<VmCreate, Failure> {
    let labels =
        session.scope.iter().chain(request.labels.iter()).map(|(key, value)| (key.to_owned(), value.to_owned()));
    let labels = Labels::try_from(BTreeMap::from_iter(labels)).map_err(|error| Failure::Usage(error.to_string()))?;
    let outside = if chooses_outside || session.reaches_scope { request.outside } else { session.outside };
    Ok(VmCreate { labels, outside, ..request })
}

fn numbered(request: &VmCreate, number: u32, count: u32) -> Result<VmCreate, Failure> {
    let name = match &request.name {
        Some(name) if count > 1 => {
            Some(VmName::new(format!("{name}-{number}")).map_err(|e| Failure::Usage(e.to_string()))?)
        }
        name => name.clone(),
    };
    Ok(VmCreate { name, ..request.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use expect_test::expect;

    #[derive(Parser)]
    struct Only {
        #[command(flatten)]
        args: Args,
    }

    fn requests(line: &str) -> Result<Vec<VmCreate>, Failure> {
        Only::try_parse_from(line.split(' '))
            .map_err(|e| Failure::Usage(e.to_string()))?
            .args
            .requests()
            .map(|(requests, _)| requests)
    }

    #[test]
    fn arguments_become_a_request() {
        let requests = requests(
            "create -t debian-12@9f3c21 -n web-1 -c 2 -m 4G -d 20G -N n2 --label env=prod --restart never --no-start --datasource openstack --imds v2",
        );
        expect![[r#"
            [
              {
                "name": "web-1",
                "template": "debian-12@9f3c21",
                "cpus": 2,
                "memory": 4294967296,
                "disk": 21474836480,
                "node": "n2",
                "datasource": "open_stack",
                "imds": "v2",
                "labels": {
                  "env": "prod"
                },
                "restart": "never",
                "firmware": "bios",
                "start": false
              }
            ]"#]]
        .assert_eq(&serde_json::to_string_pretty(&requests.unwrap()).unwrap());
    }

    #[test]
    fn several_vms_get_numbered_names() {
        let names: Vec<_> = requests("create -t a -n web --count 3")
            .unwrap()
            .into_iter()
            .map(|r| r.name.unwrap().to_string())
            .collect();
        assert_eq!(names, ["web-1", "web-2", "web-3"]);
        let made_up = requests("create -t a --count 2").unwrap();
        assert!(made_up.iter().all(|r| r.name.is_none()));
    }

    #[test]
    fn default_keys_are_used_unless_the_command_line_decides() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "ssh-ed25519 AAAA me\n").unwrap();
        let mut defaults = Defaults::default();
        defaults.set(Key::SshKeys, Some(file.path().display().to_string())).unwrap();
        let used = |line: &str, defaults: &Defaults| {
            let mut args = Only::try_parse_from(line.split(' ')).unwrap().args;
            args.use_default_keys(defaults).map(|file| (file, args.ssh_key))
        };
        let path = file.path().to_owned();
        assert_eq!(used("create -t a", &defaults).unwrap(), (Some(path.clone()), vec![path]));
        assert_eq!(used("create -t a --no-ssh-key", &defaults).unwrap(), (None, Vec::new()));
        assert_eq!(used("create -t a --ssh-key k", &defaults).unwrap(), (None, vec!["k".into()]));
        assert_eq!(used("create -t a", &Defaults::default()).unwrap(), (None, Vec::new()));
        drop(file);
        assert_eq!(used("create -t a", &defaults).unwrap_err().exit(), Exit::Usage);
        assert!(used("create -t a --no-ssh-key", &defaults).is_ok(), "a missing file does not matter then");
    }

    #[test]
    fn invalid_arguments_are_usage_errors() {
        for bad in [
            "create -t a -n ../x",
            "create -t a -c 0",
            "create -t a -m lots",
            "create -t a --add-disk data=20",
            "create -t a --label x",
            "create -t a --node-label x",
            "create -t a --address 10.77.1.5/24",
            "create -t a --address 10.77.1.5 --count 2",
            "create -t a -u /nonexistent",
            "create -t a --network-config /nonexistent",
            "create -t a --datasource azure",
            "create -t a --if-not-exists",
            "create -t a --ssh-key k --no-ssh-key",
        ] {
            assert_eq!(requests(bad).unwrap_err().exit(), Exit::Usage, "{bad}");
        }
    }
}
