//! The readers, from the files to the plan and to the blocks that a node gets. `qemu-img` and `tar` write the files.

mod disks;
mod ovf;
mod proxmox;

use super::{GivenDisks, Plan, Progress, Result, blocks, read};
use futures::executor::block_on_stream;
use std::{
    fs,
    os::unix::fs::FileExt as _,
    path::PathBuf,
    process::Command,
    sync::{Arc, mpsc},
};
use waifud_api::import::{BlockHeader, DiskFormat, ImportChoices as Choices};

const MIB: u64 = 1 << 20;

/// A directory with the files of a VM, below another one.
struct Files {
    _parent: tempfile::TempDir,
    dir: PathBuf,
}

/// What a node would get.
struct Sent {
    /// The blocks of each file, with their offsets.
    files: Vec<Vec<(u64, Vec<u8>)>>,
    plan: Plan,
}

impl Progress for mpsc::Sender<Result<()>> {
    fn read(&self, done: u64, all: u64) {
        assert!(done <= all, "{done} of {all}");
    }

    fn ended(&self, result: Result<()>) {
        self.send(result).unwrap();
    }
}

impl Files {
    /// It has `disk.raw`: 4 MiB with a boot signature, and data in two more places.
    fn new() -> Self {
        let parent = tempfile::tempdir().unwrap();
        let files = Self { dir: parent.path().join("vm"), _parent: parent };
        fs::create_dir(&files.dir).unwrap();
        files.sparse("disk.raw", 4 * MIB, &[(510, b"\x55\xaa"), (MIB + 4096, &[7; 70_000]), (4 * MIB - 3, b"end")]);
        files
    }

    fn sparse(&self, name: &str, len: u64, parts: &[(u64, &[u8])]) {
        let file = fs::File::create(self.dir.join(name)).unwrap();
        file.set_len(len).unwrap();
        parts.iter().for_each(|(at, bytes)| file.write_all_at(bytes, *at).unwrap());
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.dir.join(name), content).unwrap();
    }

    fn bytes(&self, name: &str) -> Vec<u8> {
        fs::read(self.dir.join(name)).unwrap()
    }

    fn run(&self, script: &str) {
        let output = Command::new("sh").args(["-ec", script]).current_dir(&self.dir).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }

    /// Converts `disk.raw`.
    fn vmdk(&self, name: &str, kind: &str) {
        self.run(&format!("qemu-img convert -f raw -O vmdk -o subformat={kind} disk.raw '{name}'"));
    }

    fn send(&self, name: &str, given: &GivenDisks, choices: Choices) -> Result<Sent> {
        let mut machine = read(&self.dir.join(name), given)?;
        let plan = Plan::new(&mut machine, choices)?;
        let mut files = vec![Vec::new(); machine.disks.len()];
        let (progress, ended) = mpsc::channel::<Result<()>>();
        let mut has_end = false;
        for block in block_on_stream(blocks(Arc::new(machine), Arc::new(progress))).map(std::io::Result::unwrap) {
            let (header, bytes) = block.split_first_chunk().unwrap();
            match BlockHeader::from_bytes(*header) {
                BlockHeader::END => has_end = true,
                BlockHeader { file, length, offset } => {
                    assert!(length as usize == bytes.len() && length <= BlockHeader::LENGTH_MAX && !has_end);
                    if file < BlockHeader::VARIABLES {
                        files[file as usize].push((offset, bytes.to_vec()));
                    }
                }
            }
        }
        let result = ended.recv().unwrap();
        assert_eq!(has_end, result.is_ok());
        result.map(|()| Sent { files, plan })
    }

    fn import(&self, name: &str) -> Sent {
        self.send(name, &GivenDisks::new(), Choices::default()).unwrap()
    }

    #[track_caller]
    fn refuses(&self, name: &str, words: &str) {
        let error = self.send(name, &GivenDisks::new(), Choices::default()).map(drop).unwrap_err().to_string();
        assert!(error.contains(words), "{name}: {error}");
    }

    fn shown(&self, sent: &Sent) -> String {
        let lines = sent
            .plan
            .lines("n1")
            .into_iter()
            .flat_map(|(title, all)| [title].into_iter().chain(std::iter::repeat("")).zip(all));
        lines
            .map(|(title, line)| format!("{title:11}  {line}\n"))
            .collect::<String>()
            .replace(&format!("{}/", self.dir.display()), "")
    }
}

impl Sent {
    /// The format and the content of a file.
    fn file(&self, number: usize) -> (DiskFormat, Vec<u8>) {
        let file = self.plan.vm.files().nth(number).unwrap();
        let mut content = vec![0; file.length as usize];
        for (at, bytes) in &self.files[number] {
            content[*at as usize..][..bytes.len()].copy_from_slice(bytes);
        }
        (file.format, content)
    }

    fn bytes(&self) -> u64 {
        self.files.iter().flatten().map(|(_, bytes)| bytes.len() as u64).sum()
    }
}

fn on_bridge() -> Choices {
    Choices { bridges: vec!["br0".parse().unwrap()], ..Choices::default() }
}
