#!/usr/bin/env bash
# app-disk.sh: boots the template `apps` in plain QEMU without a data disk, and with disks that hold other data.
# Each time, the guest must name the reason and the remedy, leave the disk unchanged, and power off.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
PATH=$PATH:/usr/sbin:/sbin
"$here/install.sh" --for apps
image=$("$here/apps-image.sh")
work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
cd "$work"

die() { cat console >&2 && echo "app-disk: $*" >&2 && exit 1; }

refuses() { # REASON QEMU_OPTION...
	timeout 300 qemu-system-x86_64 -machine q35 -cpu max -m 512M -nodefaults -display none -no-reboot -serial file:console \
		-drive "file=$image,if=none,id=root,snapshot=on" -device virtio-blk,drive=root,bootindex=0 "${@:2}" || die "the guest did not power off"
	grep -aq "This app cannot run: .*$1" console || die "the guest did not say: $1"
	grep -aq 'waifuctl disk add NAME data' console || die "the guest named no remedy"
}

keeps() { # DESCRIPTION QEMU_OPTION...
	cp data.raw before.raw
	refuses 'neither blank nor that of an app' -drive file=data.raw,format=raw,if=none,id=data "${@:2}"
	cmp data.raw before.raw || die "the guest changed $1"
	echo "ok: $1"
}

blank() { rm -f data.raw && truncate -s 256M data.raw; }
write_at() { echo precious | dd of=data.raw bs=1K seek="$1" conv=notrunc status=none; } # KIB

blank
refuses 'no disk named "data"' -drive file=data.raw,format=raw,if=none,id=other -device virtio-blk,drive=other,serial=database
cmp -n 256M data.raw /dev/zero || die "the guest changed a disk of another name"
echo "ok: no data disk"

mke2fs -q -t ext4 data.raw
keeps "the ext4 of another system" -device virtio-blk,drive=data,serial=data

blank && write_at 2048
keeps "a SCSI disk with data after 2 MiB of zeros" -device virtio-scsi -device scsi-hd,drive=data,serial=data

blank && write_at $((256 * 1024 - 8))
keeps "a SATA disk with data only at its end" -device ide-hd,drive=data,serial=data
