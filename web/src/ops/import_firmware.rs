//! Takes the UEFI variables and the TPM's state out of an import's blocks. They come as Proxmox keeps them.

use waifud_api::import::BlockHeader;
use waifud_control::ports::DiskBlock;

/// Proxmox gives either of them a volume of 4 MiB.
const FILE_MAX: usize = 8 << 20;
/// The size of the variables of OVMF's build with 4 MiB. A volume has zeros after them.
const VARIABLES: usize = 528 << 10;
/// How the file of swtpm's backend `file://` begins (`swtpm_nvstore_linear.h`).
const LINEAR: &[u8] = b"nilmptws";
/// Where its header has the offset and the length of the permanent state.
const PERMANENT: usize = 12;

#[derive(Debug, Default)]
pub(super) struct FirmwareVolumes {
    variables: Vec<u8>,
    tpm: Vec<u8>,
}

impl FirmwareVolumes {
    /// Returns a block of a disk, and keeps the others.
    pub(super) fn sort(&mut self, block: DiskBlock) -> Option<DiskBlock> {
        let file = match u32::try_from(block.file) {
            Ok(BlockHeader::VARIABLES) => &mut self.variables,
            Ok(BlockHeader::TPM) => &mut self.tpm,
            _ => return Some(block),
        };
        // The rest of a larger volume is unused.
        if let Some(at) = usize::try_from(block.offset).ok().filter(|at| *at < FILE_MAX) {
            let end = at + block.bytes.len();
            file.resize(end.max(file.len()), 0);
            file[at..end].copy_from_slice(&block.bytes);
        }
        None
    }

    /// The variables and the state as libvirt keeps them. A volume that was never written gives an empty one.
    pub(super) fn files(self) -> Result<(Vec<u8>, Vec<u8>), String> {
        let Self { mut variables, mut tpm } = self;
        if !variables.is_empty() {
            variables.resize(VARIABLES, 0);
            if variables[0x20..0x2c] != [&(VARIABLES as u64).to_le_bytes()[..], b"_FVH"].concat() {
                return Err("efidisk0 does not have UEFI variables".to_owned());
            }
        }
        if tpm.is_empty() {
            return Ok((variables, tpm));
        }
        // Zeros at the end are not sent.
        tpm.resize(FILE_MAX, 0);
        let number = |at: usize| usize::try_from(u32::from_le_bytes(*tpm[at..].first_chunk()?)).ok();
        let state = || tpm.get(number(PERMANENT)?..)?.get(..number(PERMANENT + 4)?).filter(|_| tpm.starts_with(LINEAR));
        Ok((variables, state().ok_or("tpmstate0 does not have the state of a TPM")?.to_vec()))
    }
}
