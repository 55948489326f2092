#!/usr/bin/env bash
# debian-image.sh [--13] [OUT]: builds a Debian 12 image with Debian's cloud-init, similar to Debian's cloud images, and
# prints its path. Root. With --13 it is Debian 13, which lacks the guest agent as the official images do; its directory
# /srv/mirror is an apt repository with the agent, which is not among its sources.
#
# cloud-init has its default list of datasources and detects them in the default way, from SMBIOS and the disks. It renders
# the network with netplan for systemd-networkd, like Debian's genericcloud image. The differences make the image fast on
# emulated CPUs: a small initramfs, one SSH host key, no periodic jobs. The console is the serial port. With debian/from-disk
# as its first process, the guest runs a single program: see kernel-wireguard.sh.
#
# Packages come from this machine's apt sources. The image is cached by the hash of its recipe, which
# includes this file; OUT, if given, gets a copy. No loop devices are needed, because both file systems are filled offline.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
release=bookworm
packages=(linux-image-cloud-amd64 initramfs-tools zstd systemd-sysv systemd-resolved libnss-resolve udev dbus netplan.io
	iproute2 iputils-ping openssh-server sudo cloud-init cloud-guest-utils python3 curl ca-certificates
	wireguard-tools)
hooks=()
if [ "${1:-}" = --13 ]; then
	shift
	release=trixie
	hooks=(--customize-hook="$here/debian/mirror.sh")
	# This version reports a degraded guest if its report lacks one of the usual host keys.
	hooks+=(--customize-hook='echo "ssh_genkeytypes: [rsa, ecdsa, ed25519]" > "$1/etc/cloud/cloud.cfg.d/91_keys.cfg"')
	# cloud-init needs a DHCP client of its own for EC2 and OpenStack.
	packages+=(dhcpcd-base)
else
	packages+=(qemu-guest-agent)
fi
# The versions of these packages are part of the recipe's hash.
versioned=(linux-image-cloud-amd64 cloud-init systemd)
# Units for long-running machines or machines with a screen.
masked=(apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer
	getty@tty1.service systemd-timesyncd.service systemd-pstore.service)

die() { echo "debian-image: $*" >&2 && exit 1; }

recipe() {
	cat "${BASH_SOURCE[0]}" "$here"/debian/{90_lab.cfg,from-disk,initramfs.conf,mirror.sh,modules,syslinux.cfg} "$here/kernel-options"
	apt-cache policy "${versioned[@]}" | grep -E '^[a-z]|Candidate'
}

build_root() { # DIRECTORY
	local log=$work/log
	# The initramfs settings must exist before the kernel package is installed, because that builds the initramfs.
	mmdebstrap --variant=apt --skip=check/empty "${hooks[@]}" \
		--include="$(IFS=, && echo "${packages[*]}")" \
		--aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io \
		--essential-hook='mkdir -p "$1"/etc/initramfs-tools/conf.d "$1"/usr/share/initramfs-tools/modules.d' \
		--essential-hook="copy-in $here/debian/initramfs.conf /etc/initramfs-tools/conf.d" \
		--essential-hook="copy-in $here/debian/modules /usr/share/initramfs-tools/modules.d" \
		--customize-hook="copy-in $here/debian/90_lab.cfg /etc/cloud/cloud.cfg.d" \
		--customize-hook="copy-in $here/debian/from-disk /usr/local/sbin" \
		--customize-hook="chroot \"\$1\" systemctl --quiet mask ${masked[*]}" \
		--customize-hook='chroot "$1" systemctl --quiet enable systemd-networkd systemd-resolved ssh' \
		--customize-hook='rm -rf "$1"/etc/ssh/ssh_host_* "$1"/etc/hostname "$1"/var/lib/apt/lists/* "$1"/var/cache/apt/*.bin' \
		--customize-hook=': > "$1/etc/machine-id"' \
		"$release" "$1" "$work/sources.list" > "$log" 2>&1 || { tail -n 40 "$log" >&2 && die "mmdebstrap failed"; }
	printf 'LABEL=root / ext4 defaults,discard 0 1\n' > "$1/etc/fstab"
	ln -sf ../run/systemd/resolve/stub-resolv.conf "$1/etc/resolv.conf"
}

# A FAT boot partition, followed by the root partition, which can grow with the disk.
build_disk() { # ROOT OUT
	local disk=$work/disk.raw start=2048 boot_kib=$((64 * 1024)) root_start size_kib=$((1536 * 1024))
	root_start=$((start + boot_kib * 2))
	export MTOOLS_SKIP_CHECK=1
	# The disk is enlarged in two steps, because mkfs.vfat uses all the space after its offset.
	truncate -s "$((start / 2 + boot_kib))K" "$disk"
	mkfs.vfat -F 16 --offset="$start" "$disk" "$boot_kib" > /dev/null
	truncate -s "${size_kib}K" "$disk"
	printf 'label: dos\nstart=%d, size=%d, type=e, bootable\nstart=%d, type=83\n' "$start" $((boot_kib * 2)) "$root_start" |
		sfdisk --quiet --wipe-partitions=never "$disk" 2> >(grep -v "contains a vfat signature" >&2)
	mcopy -i "$disk@@$((start * 512))" "$1"/boot/vmlinuz-* ::vmlinuz
	mcopy -i "$disk@@$((start * 512))" "$1"/boot/initrd.img-* ::initrd
	sed "/APPEND/s/\$/ $(grep -v '^#' "$here/kernel-options" | xargs)/" "$here/debian/syslinux.cfg" > "$work/syslinux.cfg"
	mcopy -i "$disk@@$((start * 512))" "$work/syslinux.cfg" ::syslinux.cfg
	syslinux --offset $((start * 512)) --install "$disk"
	dd if=/usr/lib/syslinux/mbr/mbr.bin of="$disk" conv=notrunc bs=440 count=1 status=none
	mke2fs -q -t ext4 -L root -d "$1" -E "offset=$((root_start * 512))" "$disk" $((size_kib - root_start / 2))K
	qemu-img convert -c -O qcow2 -o compression_type=zstd "$disk" "$2"
}

PATH=$PATH:/usr/sbin:/sbin
[ "$EUID" = 0 ] || die "files of many owners need root; try: sudo $0"
for tool in mmdebstrap sfdisk mkfs.vfat mke2fs mcopy syslinux qemu-img; do
	command -v "$tool" > /dev/null || die "$tool is missing; run tests/lab/install.sh --for test"
done

mkdir -p "$images"
image=$images/$release-$(recipe | sha256sum | cut -c1-16).qcow2
# Only one process builds the image, because parallel tests request it at the same time.
exec 9> "$images/.lock-$release" && flock 9
if [ ! -f "$image" ]; then
	work=$(mktemp -d -p "$images") && trap 'rm -rf "$work"' EXIT
	chmod 755 "$work" # apt drops root to download
	"$here/debian-sources.sh" | sed "s/ bookworm/ $release/" > "$work/sources.list"
	apt-config dump | grep -E '^Acquire::(https?|Retries|AllowInsecure)' > "$work/apt.conf" || true
	build_root "$work/root"
	build_disk "$work/root" "$work/debian.qcow2"
	find "$images" -maxdepth 1 -name "$release-*.qcow2" -delete # earlier recipes
	mv "$work/debian.qcow2" "$image"
fi
if [ $# -gt 0 ]; then cp --reflink=auto "$image" "$1" && image=$1; fi
realpath "$image"
