//! How much memory a new VM can be given while it runs, if its request does not say so. Pure.

use super::Reserved;
use crate::{node::Capacity, size::ByteSize};

/// A smaller part of the usual headroom is not worth a maximum that people see and have to think about.
const USEFUL_SHARE: u64 = 4;

/// The most headroom. It is allocated, so large VMs would otherwise take the place of whole other VMs.
const HEADROOM_MAX: ByteSize = ByteSize::gib(2);

/// The maximum memory of a new VM: up to twice its memory, while half of the node's memory stays unallocated.
/// None if the VM gets no useful headroom.
///
/// The maximum is allocated to the VM, because a guest can use all of it until its balloon driver runs. `reserved` is
/// what other VMs take.
pub fn default_memory_max(memory: ByteSize, capacity: &Capacity, reserved: &Reserved) -> Option<ByteSize> {
    let unallocated = capacity.memory.saturating_sub(reserved.memory).saturating_sub(memory);
    let spare = unallocated.saturating_sub(ByteSize::bytes(capacity.memory.as_bytes() / 2));
    let wanted = memory.min(HEADROOM_MAX);
    // Guests get their memory in whole MiB.
    let headroom = ByteSize::mib(spare.min(wanted).as_bytes() >> 20);
    let is_useful = headroom.as_bytes() >= wanted.as_bytes() / USEFUL_SHARE;
    (is_useful && headroom > ByteSize::ZERO).then(|| ByteSize::mib((memory + headroom).as_bytes() >> 20))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Arch;

    /// The maximum of a VM of 1 GiB on a node with 16 GiB.
    fn most(reserved_mib: u64) -> Option<ByteSize> {
        let capacity = Capacity {
            cpus: 32,
            threads: 8,
            memory: ByteSize::gib(16),
            disk: ByteSize::gib(100),
            arch: Arch::X86_64,
            kvm: true,
            bridges: Vec::new(),
        };
        let reserved = Reserved { memory: ByteSize::mib(reserved_mib), ..Reserved::default() };
        default_memory_max(ByteSize::gib(1), &capacity, &reserved)
    }

    #[test]
    fn new_vm_may_double_its_memory_while_half_of_the_node_is_unallocated() {
        assert_eq!(most(0), Some(ByteSize::gib(2)));
        assert_eq!(most(6 << 10), Some(ByteSize::gib(2)));
        assert_eq!(most((6 << 10) + 512), Some(ByteSize::mib(1536)));
        assert_eq!(most((6 << 10) + 800), None, "too little to be useful");
        assert_eq!(most(15 << 10), None, "the VM itself still fits");
    }
}
