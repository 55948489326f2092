#!/usr/bin/env bash
# zfs-image.sh: builds a Debian 12 with ZFS, libvirt and QEMU for zfs-host.sh, and prints the directory with its kernel, its
# initramfs and its disk. Root.
#
# DKMS compiles ZFS, which takes most of the time. The result is cached under target/lab/images by the hash of its recipe.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
images=$here/../../target/lab/images
packages=(linux-image-cloud-amd64 linux-headers-cloud-amd64 initramfs-tools zstd zfs-dkms zfsutils-linux udev qemu-utils
	systemd-sysv libvirt-daemon-system libvirt-clients qemu-system-x86 dnsmasq-base nftables iproute2 ca-certificates)

die() { echo "zfs-image: $*" >&2 && exit 1; }

PATH=$PATH:/usr/sbin:/sbin
[ "$EUID" = 0 ] || die "files of many owners need root; try: sudo $0"
mkdir -p "$images" && images=$(realpath "$images")
image=$images/zfs-$(cat "${BASH_SOURCE[0]}" "$here"/debian/* | sha256sum | cut -c1-16)
exec 9> "$images/.lock-zfs" && flock 9
if [ ! -d "$image" ]; then
	work=$(mktemp -d -p "$images") && trap 'rm -rf --one-file-system "$work"' EXIT
	chmod 755 "$work" # apt drops root to download
	"$here/debian-sources.sh" | sed 's/ main$/ main contrib/' > "$work/sources.list"
	apt-config dump | grep -E '^Acquire::(https?|Retries|AllowInsecure)' > "$work/apt.conf" || true
	# The module compiles faster without debug information and with less optimisation.
	KCFLAGS='-g0 -O1' mmdebstrap --variant=apt --include="$(IFS=, && echo "${packages[*]}")" \
		--aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io \
		--essential-hook='mkdir -p "$1"/etc/initramfs-tools/conf.d "$1"/usr/share/initramfs-tools/modules.d' \
		--essential-hook="copy-in $here/debian/initramfs.conf /etc/initramfs-tools/conf.d" \
		--essential-hook="copy-in $here/debian/modules /usr/share/initramfs-tools/modules.d" \
		--customize-hook="copy-in $here/debian/from-disk /usr/local/sbin" \
		--customize-hook='ls "$1"/lib/modules/*/updates/dkms/zfs.ko && rm -rf "$1"/usr/src/* "$1"/usr/lib/gcc' \
		bookworm "$work/root" "$work/sources.list" > "$work/log" 2>&1 || { tail -n 40 "$work/log" >&2 && die "mmdebstrap failed"; }
	mkdir "$work/image"
	cp "$work"/root/boot/vmlinuz-* "$work/image/vmlinuz"
	cp "$work"/root/boot/initrd.img-* "$work/image/initrd"
	mke2fs -q -t ext4 -L root -d "$work/root" "$work/image/disk.raw" 8G > /dev/null
	rm -rf "$images"/zfs-* # earlier recipes
	mv "$work/image" "$image"
fi
echo "$image"
