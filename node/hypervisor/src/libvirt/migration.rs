//! Sends a running guest through UNIX sockets, so that neither libvirtd nor QEMU listens on the network.
//!
//! ```text
//!   source: libvirtd, QEMU ─► sockets of waifud ─► channels ─► target: libvirtd's socket, sockets of QEMU
//! ```
//!
//! libvirt uses each path on both hosts. AppArmor lets a guest's QEMU use only sockets with names like these.

use super::{
    Libvirt, opener,
    session::{Marks, Result, Session, failed, refused},
};
use crate::{
    Cause, Channel, Channels, Element, HostFacts, HypervisorError, Line, Migrations, Outbound, xml::mirror_xml,
};
use async_trait::async_trait;
use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    net::{UnixListener, UnixStream},
    sync::oneshot,
    task::spawn_blocking,
    time::{Instant, sleep},
};
use virt::{domain::MigrateParameters, sys};
use waifud_common::{files, nfs::is_on_share};
use waifud_model::{ids::VmId, size::ByteSize};
use waifud_storage::volumes::ceph_path;

const WHAT: &str = "move";

/// libvirtd gives this directory to the account that runs QEMU.
const QEMU_HOME: &str = "/var/lib/libvirt/qemu";

/// Where libvirt listens: with a daemon for each driver, or with one for all.
const DAEMONS: [&str; 2] = ["/run/libvirt/virtqemud-sock", "/run/libvirt/libvirt-sock"];

const ENDED_AGAIN: Duration = Duration::from_millis(200);

/// How often to look whether the source's QEMU has ended. The guest waits for that.
const GONE_AGAIN: Duration = Duration::from_millis(10);

/// The path of a socket has at most 107 bytes, so the id is shortened.
fn sockets(vm: VmId) -> PathBuf {
    Path::new("/run/libvirt/waifud").join(&vm.to_string()[24..])
}

fn socket(vm: VmId, channel: Channel) -> PathBuf {
    sockets(vm).join(match channel {
        Channel::Control => "libvirt".to_owned(),
        Channel::Memory => format!("memory.tunnelmigrate.dest.{vm}"),
        Channel::Disks => format!("disks.tunnelmigrate.dest.{vm}"),
    })
}

fn target_uri(vm: VmId) -> String {
    format!("qemu+unix:///system?socket={}", socket(vm, Channel::Control).display())
}

fn new_directory(vm: VmId) -> io::Result<PathBuf> {
    let dir = sockets(vm);
    files::if_exists(fs::remove_dir_all(&dir))?;
    fs::create_dir_all(&dir)?;
    dir.ancestors().take(2).try_for_each(|dir| fs::set_permissions(dir, fs::Permissions::from_mode(0o755)))?;
    Ok(dir)
}

fn cannot(vm: VmId, why: impl ToString) -> HypervisorError {
    HypervisorError::Refused { what: WHAT, vm, source: Cause::new(why.to_string()) }
}

/// The path in the child of a device with this name.
fn path_in(device: &Element, name: &str) -> Option<PathBuf> {
    let path = ["file", "dev"].iter().find_map(|kind| device.get(&format!("{name}@{kind}")).map(PathBuf::from));
    if device.get("source@protocol") == Some("rbd") { path.or(device.get("source@name").map(ceph_path)) } else { path }
}

/// libvirt's names of the disks that QEMU has to copy. By itself, it would also copy a shared one, onto itself.
fn copied_disks(vm: VmId, xml: &str, outbound: &Outbound) -> Result<Vec<String>> {
    let domain = Element::parse(xml).map_err(|why| cannot(vm, why))?;
    let is_copied = |disk: &&Element| {
        disk.find("readonly").is_none() && path_in(disk, "source").is_some_and(|path| !outbound.shared.contains(&path))
    };
    let disks = domain.find("devices").into_iter().flat_map(|devices| devices.all("disk")).filter(is_copied);
    Ok(disks.filter_map(|disk| disk.get("target@dev").map(str::to_owned)).collect())
}

/// A domain's XML with the paths of the other host.
fn relocated(vm: VmId, xml: &str, outbound: &Outbound) -> Result<String> {
    let parse = |xml: &str| Element::parse(xml).map_err(|why| cannot(vm, why));
    let mut domain = parse(xml)?;
    for device in domain.find_mut("devices").into_iter().flat_map(|devices| &mut devices.children) {
        let name = if device.name == "disk" { "source" } else { "log" };
        let Some(path) = path_in(device, name) else { continue };
        let volume = outbound.volumes.get(&path);
        if let Some(volume) = volume
            && device.find("readonly").is_none()
        {
            let mut new = parse(&mirror_xml(vm, &volume.clone().into())?)?;
            new.remove(&["target"]);
            let io = outbound.io_uring.serves(&volume.path).then_some("io_uring");
            let served =
                [("io", io), ("iothread", device.get("driver@iothread")), ("queues", device.get("driver@queues"))];
            for (name, value) in served {
                if let Some((driver, value)) = new.find_mut("driver").zip(value) {
                    driver.set(name, value);
                }
            }
            device.set("type", new.get("@type").unwrap_or_default()).remove(&["driver", "source", "backingStore"]);
            device.children.append(&mut new.children);
        } else if let Some(new) = volume.map(|volume| &volume.path).or(outbound.files.get(&path))
            && let Some(element) = device.find_mut(name)
        {
            element.set("file", &new.to_string_lossy());
        }
    }
    Ok(domain.to_string())
}

impl Session {
    fn host_facts(&self, vm: VmId) -> Result<HostFacts> {
        let what = "describe its host";
        let parse = |xml: String| Element::parse(&xml).map_err(|source| HypervisorError::Failed { what, source });
        let all = parse(self.connection.capabilities().map_err(|error| failed(what, &error))?)?;
        let version = self.connection.hyp_version().map_err(|error| failed(what, &error))?;
        let guest = self.active(what, vm)?.map(|guest| guest.xml_desc(0).map_err(|error| refused(WHAT, vm, &error)));
        let guest = guest.transpose()?.map(parse).transpose()?;
        let features = all.find("host/cpu").into_iter().flat_map(|cpu| cpu.all("feature"));
        let machines = all.all("guest").filter_map(|guest| guest.find("arch")).flat_map(|arch| arch.all("machine"));
        let text = |path| all.text(path).unwrap_or_default();
        Ok(HostFacts {
            uuid: text("host/uuid"),
            qemu: (version / 1_000_000, version / 1_000 % 1_000),
            cpu_vendor: text("host/cpu/vendor"),
            cpu: (
                text("host/cpu/model"),
                features.filter_map(|feature| Some(feature.get("@name")?.to_owned())).collect(),
            ),
            machines: machines.filter_map(|machine| machine.text("")).collect(),
            guest_machine: guest.as_ref().and_then(|guest| Some(guest.get("os/type@machine")?.to_owned())),
            guest,
        })
    }

    fn send_guest(&self, vm: VmId, outbound: &Outbound) -> Result<Duration> {
        let handle = self.active(WHAT, vm)?.ok_or_else(|| cannot(vm, "the guest is off"))?;
        let xml = |flags| {
            let xml = handle.xml_desc(flags | sys::VIR_DOMAIN_XML_MIGRATABLE | sys::VIR_DOMAIN_XML_SECURE);
            relocated(vm, &xml.map_err(|error| refused(WHAT, vm, &error))?, outbound)
        };
        let uri = |channel| Some(format!("unix://{}", socket(vm, channel).display()));
        let migrate_disks =
            copied_disks(vm, &handle.xml_desc(0).map_err(|error| refused(WHAT, vm, &error))?, outbound)?;
        let copy = match (migrate_disks.is_empty(), outbound.only_tops) {
            (true, _) => 0,
            (false, true) => sys::VIR_MIGRATE_NON_SHARED_SYNCHRONOUS_WRITES | sys::VIR_MIGRATE_NON_SHARED_INC,
            (false, false) => sys::VIR_MIGRATE_NON_SHARED_SYNCHRONOUS_WRITES | sys::VIR_MIGRATE_NON_SHARED_DISK,
        };
        let parameters = MigrateParameters {
            // It applies to each disk.
            bandwidth: outbound.rate.map(|rate| bandwidth(rate, migrate_disks.len())),
            migrate_disks,
            uri: uri(Channel::Memory),
            disks_uri: if copy != 0 { uri(Channel::Disks) } else { None },
            dest_xml: Some(xml(0)?),
            persist_xml: Some(xml(sys::VIR_DOMAIN_XML_INACTIVE)?),
            ..MigrateParameters::default()
        };
        // libvirt guesses from the type of a file system whether the target has it too. The pool's id has shown that.
        let is_on_nfs = outbound.shared.iter().any(|path| is_on_share(path));
        let checked = if is_on_nfs { sys::VIR_MIGRATE_UNSAFE } else { 0 };
        // Without PAUSED, a lost last answer leaves the guest running on both hosts.
        let flags = sys::VIR_MIGRATE_LIVE
            | sys::VIR_MIGRATE_PEER2PEER
            | sys::VIR_MIGRATE_PERSIST_DEST
            | sys::VIR_MIGRATE_PAUSED
            | sys::VIR_MIGRATE_AUTO_CONVERGE
            | checked
            | copy;
        handle.migrate_to_uri3(Some(&target_uri(vm)), parameters, flags).map_err(|error| refused(WHAT, vm, &error))?;
        // The guest has left, so a missing figure is no failure.
        Ok(Duration::from_millis(handle.downtime().ok().flatten().unwrap_or(0)))
    }

    fn sending(&self, vm: VmId, abort: bool) -> Result<Option<(ByteSize, ByteSize)>> {
        let Some(handle) = self.active(WHAT, vm)? else { return Ok(None) };
        let job = handle.job_info().map_err(|error| refused(WHAT, vm, &error))?;
        if job.r#type == sys::VIR_DOMAIN_JOB_NONE.cast_signed() {
            return Ok(None);
        }
        if abort && let Err(error) = handle.abort_job() {
            tracing::debug!(%vm, error = error.message(), "could not abort a move, which may be ending by itself");
        }
        Ok(Some((ByteSize::bytes(job.data_processed.unwrap_or(0)), ByteSize::bytes(job.data_total.unwrap_or(0)))))
    }
}

/// An equal share of a rate, in MiB per second.
fn bandwidth(rate: ByteSize, shares: usize) -> u64 {
    ((rate.as_bytes() >> 20) / shares.max(1) as u64).max(1)
}

impl Libvirt {
    /// Gives the memory the whole rate, once the disks are copied. libvirt puts its earlier limit back after the move.
    async fn speed_up(&self, vm: VmId, rate: Option<ByteSize>) -> Result<()> {
        let Some(rate) = rate else { return Ok(()) };
        let attempt = move |session: &Session| {
            let Some(handle) = session.active(WHAT, vm)? else { return Ok(true) };
            let has_begun = handle.job_info().is_ok_and(|job| job.mem_processed > Some(0));
            if has_begun {
                handle.migrate_set_max_speed(bandwidth(rate, 1), 0).map_err(|error| refused(WHAT, vm, &error))?;
            }
            Ok(has_begun)
        };
        while !self.on_move_lane(vm, attempt).await? {
            sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Returns the downtime once the guest's QEMU has ended here, if the target says that the migration is complete.
    ///
    /// libvirt answers only after it has removed the guest's network filters, which takes longer than all the rest of the
    /// pause. A guest that ran on here after a lost answer cannot pass for sent: libvirt has then reported its failure.
    async fn has_arrived(&self, vm: VmId) -> Option<Duration> {
        let process = Path::new("/proc").join(fs::read_to_string(format!("/run/libvirt/qemu/{vm}.pid")).ok()?.trim());
        process.exists().then_some(())?;
        while process.exists() {
            sleep(GONE_AGAIN).await;
        }
        let cluster = self.config.cluster;
        let ask = move || {
            let target = Session::open(&target_uri(vm), cluster, Marks::default(), None).ok()?;
            target.active(WHAT, vm).ok()??.downtime().ok()?
        };
        spawn_blocking(ask).await.ok()?.map(Duration::from_millis)
    }

    async fn on_move_lane<T: Send + 'static>(
        &self,
        vm: VmId,
        work: impl FnOnce(&Session) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.on(vm, "moves", "look at a move", work).await
    }
}

#[async_trait]
impl Migrations for Libvirt {
    async fn host_facts(&self, vm: VmId) -> Result<HostFacts> {
        self.on_move_lane(vm, move |session| session.host_facts(vm)).await
    }

    async fn start_obstacle(&self, domain: &str) -> Result<Option<Cause>> {
        self.probe(domain).await
    }

    async fn send_guest(&self, vm: VmId, outbound: Outbound, channels: Channels) -> Result<Duration> {
        new_directory(vm).map_err(|error| cannot(vm, error))?;
        let mut listeners = Vec::new();
        for channel in [Channel::Control, Channel::Memory, Channel::Disks] {
            let path = socket(vm, channel);
            let channels = channels.clone();
            let listener = UnixListener::bind(&path).map_err(|error| cannot(vm, error))?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).map_err(|error| cannot(vm, error))?;
            listeners.push(Box::pin(async move {
                loop {
                    match listener.accept().await {
                        // Without a receiver the connection is closed, which ends the move.
                        Ok((stream, _)) => drop(channels.send((channel, Box::new(stream)))),
                        Err(error) => break cannot(vm, error),
                    }
                }
            }));
        }
        let open = opener(&self.config, &self.marks, None);
        let (done, result) = oneshot::channel();
        let rate = if outbound.volumes.len() > 1 { outbound.rate } else { None };
        let speed_up = async {
            if let Err(error) = self.speed_up(vm, rate).await {
                tracing::warn!(%vm, %error, "could not give a guest's memory the whole rate of its move");
            }
            std::future::pending().await
        };
        let send = move || {
            drop(done.send(
                open().map_err(HypervisorError::Unavailable).and_then(|session| session.send_guest(vm, &outbound)),
            ))
        };
        std::thread::Builder::new().name("libvirt-send".to_owned()).spawn(send).map_err(|error| cannot(vm, error))?;
        tokio::select! {
            biased;
            result = result => result.map_err(|error| cannot(vm, error))?,
            Some(downtime) = self.has_arrived(vm) => Ok(downtime),
            never = speed_up => never,
            (error, ..) = futures::future::select_all(listeners) => Err(error),
        }
    }

    async fn accept_channel(&self, vm: VmId, channel: Channel) -> Result<Box<dyn Line>> {
        let connect = async {
            let qemu = fs::metadata(QEMU_HOME)?;
            if channel == Channel::Control {
                chown(new_directory(vm)?, Some(qemu.uid()), Some(qemu.gid()))?;
                let named = self.config.uri.split_once("socket=").and_then(|(_, rest)| rest.split('&').next());
                let usual = DAEMONS.into_iter().find(|path| Path::new(path).exists()).unwrap_or(DAEMONS[1]);
                return UnixStream::connect(named.unwrap_or(usual)).await;
            }
            // QEMU may write in the directory, and so could put a link to any socket there.
            let stream = UnixStream::connect(socket(vm, channel)).await?;
            if stream.peer_cred()?.uid() == qemu.uid() {
                Ok(stream)
            } else {
                Err(io::Error::other("its socket is not QEMU's"))
            }
        };
        Ok(Box::new(connect.await.map_err(|error| cannot(vm, error))?))
    }

    async fn sending(&self, vm: VmId) -> Result<Option<(ByteSize, ByteSize)>> {
        self.on_move_lane(vm, move |session| session.sending(vm, false)).await
    }

    async fn end_migration(&self, vm: VmId) -> Result<()> {
        files::if_exists(fs::remove_dir_all(sockets(vm))).map_err(|error| cannot(vm, error))?;
        let until = Instant::now() + self.config.change;
        while self.on_move_lane(vm, move |session| session.sending(vm, true)).await?.is_some() {
            if Instant::now() > until {
                return Err(HypervisorError::Hung { what: "end a move", after: self.config.change });
            }
            sleep(ENDED_AGAIN).await;
        }
        Ok(())
    }
}
