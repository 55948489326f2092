#!/usr/bin/env bash
# zfs-host.sh DIRECTORY: boots the guest of zfs-image.sh with the files of DIRECTORY, and executes its script `run` there.
# Prints the script's output, and fails if the script does. Does not need KVM or ZFS on this machine.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
# Seconds: several times what the tests take on an emulated CPU that is shared with others.
patience=3600

image=$("$here/zfs-image.sh")
work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
tar -C "$1" -chf "$work/payload.tar" .
status=0
# With -icount, the guest's clock counts its instructions, so its deadlines hold however busy this machine is.
timeout "$patience" qemu-system-x86_64 -accel tcg -icount shift=1 -cpu Westmere -m 3072 -nodefaults -display none -no-reboot \
	-serial stdio -device virtio-rng-pci -kernel "$image/vmlinuz" -initrd "$image/initrd" \
	-append "root=LABEL=root rw console=ttyS0 quiet panic=-1 init=/usr/local/sbin/from-disk $(grep -v '^#' "$here/kernel-options" | xargs)" \
	-drive "file=$image/disk.raw,if=virtio,format=raw,snapshot=on" -drive "file=$work/payload.tar,if=virtio,format=raw" \
	< /dev/null | stdbuf -oL tr -d '\r' | tee "$work/serial" || status=$?
grep -qx 'RESULT 0' "$work/serial" || { echo "zfs-host: the script failed or did not finish (QEMU: $status)" >&2 && exit 1; }
