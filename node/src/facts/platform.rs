//! What an x86 host can give to its guests: a CPU baseline with mitigations of CPU flaws, and QEMU's newest machine
//! type. The parsers are pure.

use std::process::{Command, Stdio};
use waifud_model::hardware::{Baseline, CpuModel, MachineType, Q35};

/// QEMU answers within a tenth of a second. A host whose disk hangs must not keep the node from starting.
const SECONDS: &str = "5";

/// The highest baseline that the host's CPU has, with its mitigations, or `host` if it has none.
pub(super) fn cpu_model(cpuinfo: &str) -> CpuModel {
    let flags = cpuinfo.lines().find_map(|line| line.strip_prefix("flags")).unwrap_or_default();
    let has = |flag: &str| flags.split_whitespace().any(|word| word == flag);
    // The kernel's names have other separators than libvirt's.
    let feature = |name: &str| has(&name.replace('.', "_"));
    let mitigation = |name: &str| match name {
        // One feature stands for both, on Intel's CPUs. KVM offers it on AMD's too.
        "spec-ctrl" => has("ibrs") && has("ibpb"),
        name => has(&name.replace('-', "_")),
    };
    let baseline = Baseline::ALL.into_iter().rfind(|baseline| baseline.features().all(feature));
    baseline.map_or_else(CpuModel::default, |baseline| CpuModel::of(baseline, mitigation))
}

/// The newest machine type of the installed QEMU. If QEMU is missing or does not answer, the node reports none, and the
/// other nodes do not wait for it.
pub(super) fn newest_machine() -> MachineType {
    let output = Command::new("timeout")
        .args([SECONDS, "qemu-system-x86_64", "-machine", "help"])
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output();
    match output {
        Ok(output) => newest(&String::from_utf8_lossy(&output.stdout)),
        Err(error) => {
            tracing::warn!(%error, "could not ask QEMU for its machine types");
            MachineType::default()
        }
    }
}

/// The newest machine type in the output of `qemu-system-x86_64 -machine help`.
fn newest(help: &str) -> MachineType {
    let names = help.lines().filter_map(|line| line.split_whitespace().next());
    MachineType(names.filter_map(Q35::parse).max())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_reports_its_highest_baseline_and_mitigations() {
        let v2 = "cx16 lahf_lm pni popcnt sse4_1 sse4_2 ssse3";
        let model = |flags: String| cpu_model(&format!("processor\t: 0\nflags\t\t: fpu {flags}\n")).to_string();
        assert_eq!(model("pni".to_owned()), "host");
        assert_eq!(model(v2.to_owned()), "x86-64-v2");
        assert_eq!(model(format!("{v2} aes ibpb ssbd")), "x86-64-v2-AES.ibpb.ssbd");
        let v3 = "aes abm avx avx2 bmi1 bmi2 f16c fma movbe xsave";
        let intel = "pcid ibrs ibpb stibp ssbd md_clear";
        assert_eq!(model(format!("{v2} {v3} {intel}")), "x86-64-v3.pcid.spec-ctrl.ibpb.stibp.ssbd.md-clear");
    }

    #[test]
    fn newest_machine_type_is_found_in_qemus_list() {
        let help = "Supported machines are:\n\
                    pc-i440fx-10.0       Standard PC (i440FX + PIIX, 1996)\n\
                    pc-q35-9.2           Standard PC (Q35 + ICH9, 2009)\n\
                    q35                  Standard PC (Q35 + ICH9, 2009) (alias of pc-q35-10.0)\n\
                    pc-q35-10.0          Standard PC (Q35 + ICH9, 2009)\n";
        assert_eq!(newest(help).to_string(), "pc-q35-10.0");
        assert!(newest("").is_newest());
    }
}
