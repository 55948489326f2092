//! Starts a process that can open only the files that it needs. `qemu-img` reads images that strangers have made, and
//! the daemon that starts it is root.
//!
//! Landlock limits the files, and a seccomp filter refuses system calls that Landlock does not restrict. The kernel
//! applies both to one thread and to the processes that this thread starts. So a short-lived thread restricts itself
//! and starts the process. That needs no code between `fork` and `exec`, where almost nothing is allowed.
//!
//! The thread also gives up root's capabilities. The process does not get them back, because the seccomp filter comes
//! with `no_new_privs` (capabilities(7), prctl(2)). It keeps the user id, which the daemon has no capability to change.

use landlock::{
    ABI, Access as _, AccessFs, AccessNet, BitFlags, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _, RulesetError,
    RulesetStatus, Scope, path_beneath_rules,
};
use nix::{libc, unistd::geteuid};
use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter, TargetArch};
use std::{
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    thread,
};
use tokio::{runtime::Handle, sync::oneshot};

/// The newest version of Landlock whose restrictions are used, from Linux 6.12. Older kernels apply what they know.
const LANDLOCK: ABI = ABI::V6;

/// Where programs and their libraries are. Debian has all of them below `/usr`.
const PROGRAMS: [&str; 3] = ["/usr", "/etc/ld.so.cache", "/etc/ld.so.preload"];

const REFUSED: &[libc::c_long] = &[
    // Connections. Landlock does not restrict those to libvirt's socket, which lets root control the whole machine.
    // io_uring can connect without the first call.
    libc::SYS_socket,
    libc::SYS_io_uring_setup,
    // Changes to files that are not open for writing. Landlock restricts only the first, and only since Linux 6.2.
    libc::SYS_truncate,
    libc::SYS_fchmod,
    libc::SYS_fchmodat,
    libc::SYS_fchown,
    libc::SYS_fchownat,
    libc::SYS_setxattr,
    libc::SYS_lsetxattr,
    libc::SYS_fsetxattr,
    // fchmodat2 and setxattrat. Their numbers are the same on all architectures, and libc does not have them for all.
    452,
    463,
];

/// Older forms of the same calls, which newer architectures do not have.
#[cfg(target_arch = "x86_64")]
const REFUSED_OLD: &[libc::c_long] = &[libc::SYS_chmod, libc::SYS_chown, libc::SYS_lchown];
#[cfg(not(target_arch = "x86_64"))]
const REFUSED_OLD: &[libc::c_long] = &[];

/// The files that a process may open, besides programs and libraries.
#[derive(Debug, Clone, Copy, Default)]
pub struct Files<'a> {
    pub read: &'a [&'a Path],
    /// The files that it may read and write. They must exist.
    pub write: &'a [&'a Path],
}

/// Why a process has more rights than it needs.
#[derive(Debug, thiserror::Error)]
pub enum Unconfined {
    #[error("this kernel has no Landlock, or it is switched off")]
    NoLandlock,
    #[error("Landlock could not limit the files")]
    Files(#[from] RulesetError),
    #[error("system calls could not be refused")]
    Calls(#[from] seccompiler::Error),
    #[error("root's capabilities could not be dropped")]
    Capabilities(#[from] rustix::io::Errno),
    #[error("no thread could be started")]
    Thread(#[source] io::Error),
}

pub async fn check_confinement() -> Result<(), Unconfined> {
    let ((), restricted) = confined(Path::new(""), Files::default(), || ()).await.map_err(Unconfined::Thread)?;
    restricted
}

/// Calls `start` on a thread that can open only `files`, and run `program`. What it starts has the same restrictions.
/// If they cannot be applied, `start` is called nevertheless, and the reason is returned too.
pub(super) async fn confined<T: Send + 'static>(
    program: &Path,
    files: Files<'_>,
    start: impl FnOnce() -> T + Send + 'static,
) -> io::Result<(T, Result<(), Unconfined>)> {
    let rules = rules(program, files);
    let runtime = Handle::current();
    let (sender, started) = oneshot::channel();
    thread::Builder::new().name("confined".to_owned()).spawn(move || {
        let _runtime = runtime.enter();
        let restricted = restrict(&rules);
        // An error means that the caller has given up.
        sender.send((start(), restricted)).ok();
    })?;
    started.await.map_err(io::Error::other)
}

fn rules(program: &Path, files: Files<'_>) -> Vec<(PathBuf, BitFlags<AccessFs>)> {
    let run = AccessFs::from_read(LANDLOCK);
    let read: BitFlags<AccessFs> = AccessFs::ReadFile.into();
    let write = AccessFs::ReadFile | AccessFs::WriteFile | AccessFs::Truncate;
    let mut rules: Vec<_> = PROGRAMS.iter().map(|path| (PathBuf::from(path), run)).collect();
    // A program without a path is one of those.
    rules.extend(program.is_absolute().then(|| (program.to_owned(), run)));
    // QEMU tests on the first whether the kernel supports its file locks, and seeds its random numbers from the second.
    rules.extend([(PathBuf::from("/dev/null"), write), (PathBuf::from("/dev/urandom"), read)]);
    rules.extend(files.read.iter().map(|path| (path.to_path_buf(), read)));
    rules.extend(files.write.iter().map(|path| (path.to_path_buf(), write)));
    rules
}

/// Restricts the calling thread for the rest of its life.
fn restrict(rules: &[(PathBuf, BitFlags<AccessFs>)]) -> Result<(), Unconfined> {
    // Each is applied even if the other is not available.
    let limited = limit_files(rules);
    let dropped = drop_capabilities(rules);
    refuse_calls()?;
    dropped?;
    limited
}

/// Drops all capabilities, unless a file or its directory belongs to another account, like the disks that libvirt has
/// given to QEMU's. Then the process may ignore the permissions of the files that Landlock allows.
fn drop_capabilities(rules: &[(PathBuf, BitFlags<AccessFs>)]) -> rustix::io::Result<()> {
    let is_foreign = |path: &Path| path.metadata().is_ok_and(|file| file.uid() != geteuid().as_raw());
    let has_foreign = rules.iter().flat_map(|(path, _)| path.ancestors()).any(is_foreign);
    let needed = if has_foreign { CapabilitySet::DAC_OVERRIDE } else { CapabilitySet::empty() };
    let kept = capabilities(None)?.permitted & needed;
    set_capabilities(None, CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() })
}

fn limit_files(rules: &[(PathBuf, BitFlags<AccessFs>)]) -> Result<(), Unconfined> {
    let mut ruleset = Ruleset::default()
        .handle_access(AccessFs::from_all(LANDLOCK))?
        .handle_access(AccessNet::from_all(LANDLOCK))?
        .scope(Scope::from_all(LANDLOCK))?
        .create()?;
    for (path, access) in rules {
        // Files that do not exist are left out.
        ruleset = ruleset.add_rules(path_beneath_rules([path], *access))?;
    }
    match ruleset.restrict_self()?.ruleset {
        RulesetStatus::NotEnforced => Err(Unconfined::NoLandlock),
        RulesetStatus::PartiallyEnforced | RulesetStatus::FullyEnforced => Ok(()),
    }
}

fn refuse_calls() -> Result<(), seccompiler::Error> {
    let calls = REFUSED.iter().chain(REFUSED_OLD).map(|call| (*call, Vec::new())).collect();
    let refuse = SeccompAction::Errno(libc::EPERM.unsigned_abs());
    let arch = TargetArch::try_from(std::env::consts::ARCH)?;
    let filter = SeccompFilter::new(calls, SeccompAction::Allow, refuse, arch)?;
    seccompiler::apply_filter(&BpfProgram::try_from(filter)?)
}
