//! Tests of the seed disk: parsed by the standard, by `blkid` and by the kernel.

use super::*;
use crate::instance::tests::{data, sample};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const NETWORK: &str = "version: 2\nethernets:\n  all:\n    match: {name: 'e*'}\n    dhcp4: true\n";

fn documents() -> Documents {
    let mut vm = sample();
    vm.cloud_init.user_data = data((0..=255).cycle().take(5000).collect::<Vec<u8>>());
    vm.cloud_init.network_config = data(NETWORK);
    Documents::render(&vm)
}

/// A temporary folder, which is deleted after the test.
struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("waifud-seed-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

#[test]
fn image_has_one_megabyte_and_is_deterministic() {
    let image = image(&documents());
    assert_eq!(image.len(), SIZE);
    assert_eq!(image, super::image(&documents()));
}

#[test]
fn larger_image_has_whole_megabytes() {
    let mut vm = sample();
    vm.cloud_init.ssh_keys = vec!["x".repeat(SIZE)];
    assert_eq!(image(&Documents::render(&vm)).len(), 2 * SIZE);
}

/// Parses the image as ECMA-119 defines it, without the constants of this module.
#[test]
fn files_are_at_their_recorded_positions() {
    let image = image(&documents());
    let u32_at = |at: usize| u32::from_le_bytes(image[at..at + 4].try_into().unwrap()) as usize;
    let volume = 16 * 2048;
    assert_eq!(&image[volume..volume + 7], b"\x01CD001\x01");
    assert_eq!(&image[volume + 40..volume + 72], format!("{:32}", "cidata").as_bytes());
    assert_eq!(u32_at(volume + 80) * 2048, image.len());
    assert_eq!(image[volume + 881], 1);
    let mut at = u32_at(volume + 156 + 2) * 2048;
    let mut names = Vec::new();
    while image[at] != 0 {
        let record = &image[at..at + usize::from(image[at])];
        if let Some(nm) = record.windows(2).position(|w| w == b"NM") {
            let name = std::str::from_utf8(&record[nm + 5..nm + usize::from(record[nm + 2])]).unwrap();
            let (start, len) = (u32_at(at + 2) * 2048, u32_at(at + 10));
            assert_eq!(&image[start..start + len], &documents().nocloud(name).unwrap().bytes()[..], "{name}");
            names.push(name.to_owned());
        }
        at += record.len();
    }
    assert_eq!(names, ["meta-data", "network-config", "user-data", "vendor-data"]);
}

#[test]
fn empty_user_data_file_exists() {
    let mut vm = sample();
    vm.cloud_init.network_config = data(NETWORK);
    let image = image(&Documents::render(&vm));
    let has = |name: &str| image.windows(name.len()).any(|w| w == name.as_bytes());
    assert!(has("user-data") && has("vendor-data") && has("network-config"));
}

/// cloud-init finds the disk with blkid.
#[test]
fn blkid_finds_the_volume() {
    let scratch = Scratch::new("blkid");
    let path = scratch.0.join("seed.iso");
    fs::write(&path, image(&documents())).unwrap();
    let out = Command::new("/sbin/blkid").args(["-p", "-o", "export"]).arg(&path).output().unwrap();
    let printed = String::from_utf8(out.stdout).unwrap();
    assert!(printed.lines().any(|l| l == "LABEL=cidata") && printed.lines().any(|l| l == "TYPE=iso9660"), "{printed}");
}

/// Tests with guests show that Linux reads it too.
#[test]
fn xorriso_reads_the_image() {
    let scratch = Scratch::new("mount");
    let (path, target) = (scratch.0.join("seed.iso"), scratch.0.join("mnt"));
    fs::write(&path, image(&documents())).unwrap();
    let mut extract = Command::new("xorriso");
    let extracted =
        extract.args(["-osirrox", "on", "-indev"]).arg(&path).args(["-extract", "/"]).arg(&target).output().unwrap();
    assert!(extracted.status.success(), "{}", String::from_utf8_lossy(&extracted.stderr));
    let read = |dir: &Path| -> Vec<(String, Vec<u8>)> {
        let entries = fs::read_dir(dir).unwrap().map(|e| e.unwrap());
        let mut files: Vec<_> =
            entries.map(|e| (e.file_name().into_string().unwrap(), fs::read(e.path()).unwrap())).collect();
        files.sort();
        files
    };
    let files = read(&target);
    let wanted: Vec<_> = ["meta-data", "network-config", "user-data", "vendor-data"]
        .map(|name| (name.to_owned(), documents().nocloud(name).unwrap().bytes().to_vec()))
        .into();
    assert_eq!(files, wanted);
}
