//! A Ceph for the simulation of the whole product, with what a failover needs: names, objects, watchers and the blocklist.
//! Images have no data, no snapshots and no locks, so only the register protects against a guest whose watch has ended.

use super::{
    Remote, ceph_path,
    client::{Client, failed},
    names::{Image, Shelf},
};
use crate::volumes::work::Result;
use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_model::{ids::NodeId, time::Timestamp};

/// Ceph's name for the pool.
pub const POOL: &str = "vms";
const WATCH_LASTS: Duration = Duration::from_secs(30);
const COMMAND_TAKES: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct State {
    /// With their sizes.
    images: BTreeMap<String, u64>,
    objects: BTreeMap<String, Vec<u8>>,
    maps: BTreeMap<String, BTreeMap<String, Vec<u8>>>,
    /// The place of each is its address.
    watches: Vec<Watch>,
    blocklist: BTreeSet<String>,
    /// The hosts that do not reach Ceph, and since when.
    cut: BTreeMap<u8, Timestamp>,
    hides_watchers: bool,
}

#[derive(Debug)]
struct Watch {
    host: u8,
    disk: PathBuf,
    ends: Option<Timestamp>,
}

/// One host's way to the cluster.
#[derive(Debug, Clone, Default)]
pub struct FakeCeph {
    host: u8,
    state: Arc<Mutex<State>>,
}

impl FakeCeph {
    /// The same cluster, as another host reaches it.
    #[must_use]
    pub fn for_host(&self, host: u8) -> Self {
        Self { host, ..self.clone() }
    }

    /// A node would import it with QEMU.
    pub fn add_template(&self, file: String) {
        self.state
            .lock()
            .images
            .insert(Image::new(Shelf::Template, file, 0, NodeId::from_random(u64::MAX)).to_string(), 0);
    }

    pub fn cut(&self) {
        self.state.lock().cut.insert(self.host, SystemClock.now());
    }

    pub fn reconnect(&self) {
        self.state.lock().cut.remove(&self.host);
    }

    /// Plants a bug: a host learns only of its own watchers.
    pub fn hide_watchers(&self) {
        self.state.lock().hides_watchers = true;
    }

    /// Opens an image as a guest does. The result survives a rename.
    pub fn open(&self, remote: &Remote) -> io::Result<OpenImage> {
        let mut state = self.state.lock();
        if state.cut.contains_key(&self.host) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let size = *remote
            .image
            .split_once('/')
            .and_then(|(_, name)| state.images.get(name))
            .ok_or(io::ErrorKind::NotFound)?;
        let path = ceph_path(&remote.image);
        state.watches.push(Watch { host: self.host, disk: path.clone(), ends: None });
        Ok(OpenImage { ceph: self.clone(), address: state.watches.len() - 1, path, size })
    }
}

#[derive(Debug)]
pub struct OpenImage {
    ceph: FakeCeph,
    /// Later clients have higher ones.
    pub address: usize,
    pub path: PathBuf,
    pub size: u64,
}

impl OpenImage {
    pub fn can_write(&self) -> bool {
        let state = self.ceph.state.lock();
        !state.cut.contains_key(&self.ceph.host) && !state.blocklist.contains(&self.address.to_string())
    }
}

impl Drop for OpenImage {
    fn drop(&mut self) {
        let mut state = self.ceph.state.lock();
        state.watches[self.address].ends = Some(state.lapses_at(self.ceph.host).unwrap_or_default());
    }
}

impl State {
    fn lapses_at(&self, host: u8) -> Option<Timestamp> {
        Some(self.cut.get(&host)?.plus(WATCH_LASTS))
    }

    fn watchers(&self, asking: u8, disk: &Path) -> Vec<String> {
        let is_seen = |watch: &Watch| {
            watch.disk == disk
                && watch.ends.or(self.lapses_at(watch.host)).is_none_or(|end| SystemClock.now() < end)
                && (watch.host == asking || !self.hides_watchers)
        };
        let seen = self.watches.iter().enumerate().filter(|(_, watch)| is_seen(watch));
        seen.map(|(address, _)| address.to_string()).filter(|address| !self.blocklist.contains(address)).collect()
    }

    /// The output; none if the image or the object does not exist.
    fn execute(&mut self, host: u8, command: &[&str], input: &[u8]) -> Option<String> {
        let words: Vec<_> = command.iter().copied().filter(|word| !word.starts_with("--")).collect();
        let size = command.iter().find_map(|word| word.strip_circumfix("--size=", 'B')?.parse().ok());
        match words[..] {
            ["rbd", "create", name] | ["rbd", "clone", _, name] => {
                self.images.insert(name.to_owned(), size.unwrap_or(0));
            }
            ["rbd", "resize", name] => *self.images.get_mut(name)? = size?,
            ["rbd", "rename", old, new] => {
                let size = self.images.remove(old)?;
                self.images.insert(new.to_owned(), size);
            }
            ["rados", "create" | "put", name, ..] => drop(self.objects.insert(name.to_owned(), input.to_vec())),
            ["rados", "append", name, _] => self.objects.entry(name.to_owned()).or_default().extend(input),
            ["rados", "setomapval", name, key] => {
                drop(self.maps.entry(name.to_owned()).or_default().insert(key.to_owned(), input.to_vec()))
            }
            ["rados", "getomapval", name, key, file] => std::fs::write(file, self.maps.get(name)?.get(key)?).ok()?,
            ["rados", "rmomapkey", name, key] => drop(self.maps.get_mut(name)?.remove(key)),
            ["ceph", "osd", "blocklist", "add", address, _] => drop(self.blocklist.insert(address.to_owned())),
            ["ceph", "osd", "blocklist", "rm", address] => drop(self.blocklist.remove(address)),
            _ => return self.read(host, &words),
        }
        Some(String::new())
    }

    fn read(&self, host: u8, words: &[&str]) -> Option<String> {
        let answer = match *words {
            ["rados", "get", name, _] => return String::from_utf8(self.objects.get(name)?.clone()).ok(),
            ["rados", "listomapkeys", name] => {
                return Some(self.maps.get(name)?.keys().map(|key| format!("{key}\n")).collect());
            }
            ["ceph", "osd", "blocklist", "ls"] => {
                return Some(self.blocklist.iter().map(|address| format!("{address} 9999\n")).collect());
            }
            ["ceph", "df", "detail"] => json!({ "pools": [{ "name": POOL, "stats": { "max_avail": 1_u64 << 40 } }] }),
            ["rbd", "ls"] => self.images.keys().cloned().collect(),
            ["rbd", .., name] if !self.images.contains_key(name) => return None,
            ["rbd", "snap" | "lock", "ls", _] | ["rbd", "diff", _] => json!([]),
            ["rbd", "du", _] => json!({ "images": [] }),
            ["rbd", "info", name] => json!({ "size": self.images[name] }),
            ["rbd", "status", name] => {
                let watchers = self.watchers(host, &ceph_path(&format!("{POOL}/{name}")));
                json!({ "watchers": Vec::from_iter(watchers.iter().map(|address| json!({ "address": address }))) })
            }
            _ => panic!("the fake Ceph lacks {words:?}"),
        };
        Some(answer.to_string())
    }
}

#[async_trait]
impl Client for FakeCeph {
    async fn run(&self, command: &[&str], input: &[u8]) -> Result<Vec<u8>> {
        sleep(COMMAND_TAKES).await;
        if self.state.lock().cut.contains_key(&self.host) {
            sleep(TIMEOUT).await;
            return Err(failed(command, "timed out".to_owned()));
        }
        let doing = if command[0] == "rbd" { "opening image" } else { "getting" };
        let output = self.state.lock().execute(self.host, command, input);
        output
            .map(String::into_bytes)
            .ok_or_else(|| failed(command, format!("error {doing}: (2) No such file or directory")))
    }
}
