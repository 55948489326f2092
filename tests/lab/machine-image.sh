#!/usr/bin/env bash
# machine-image.sh KIND: builds a Debian for machine.sh, and prints the directory with its kernel, its initramfs and its disk. Root.
#
#   bookworm, trixie   Debian 12 or 13 with what the package waifud depends on, AppArmor, UEFI for guests, the client of Ceph, an NFS server, smartctl and mdadm
#   RELEASE-devices    the same without Ceph, with a kernel that has drivers for real hardware, a TPM for guests, and virtiofsd
#   trixie-guestfs     Debian 13 with AppArmor and libguestfs
#   zfs                Debian 12 with ZFS in place of all that. DKMS compiles it, which takes most of the time
#
# The result is cached by the hash of its recipe.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
kind=${1:-}
release=${kind%-devices}

die() { echo "machine-image: $*" >&2 && exit 1; }

# Of alternatives, the first one.
mapfile -t packages < <(sed -n '/^\[package.metadata.deb\]/,/^recommends/{/^depends/,/^]/{s/#.*//;p}}' "$here/../../node/Cargo.toml" |
	grep -oP '"\K[a-z][a-z0-9-]+')
packages+=(linux-image-cloud-amd64 initramfs-tools systemd-sysv udev dbus iproute2)
hooks=()
case "$kind" in
bookworm | trixie)
	packages+=(apparmor ovmf curl ceph-common qemu-block-extra nfs-kernel-server e2fsprogs smartmontools mdadm)
	hooks=(--customize-hook='systemctl --root="$1" disable nfs-server nfs-client.target nfs-blkmap rpcbind.service rpcbind.socket smartmontools')
	;;
bookworm-devices | trixie-devices)
	packages=("${packages[@]/-cloud/}" apparmor ovmf curl swtpm swtpm-tools tzdata busybox)
	# In Debian 12, it is part of QEMU.
	[ "$release" = bookworm ] || packages+=(virtiofsd)
	;;
trixie-guestfs)
	release=trixie
	packages+=(apparmor ovmf curl guestfish)
	;;
zfs)
	release=bookworm
	packages+=(linux-headers-cloud-amd64 zfs-dkms zfsutils-linux libvirt-clients)
	hooks=(--customize-hook='ls "$1"/lib/modules/*/updates/dkms/zfs.ko && rm -rf "$1"/usr/src/* "$1"/usr/lib/gcc')
	;;
*) die "bookworm, trixie, one of them with -devices, trixie-guestfs, or zfs?" ;;
esac

PATH=$PATH:/usr/sbin:/sbin
[ "$EUID" = 0 ] || die "files of many owners need root; try: sudo $0"
mkdir -p "$images"
image=$images/machine-$kind-$({ echo "${packages[*]}" && cat "${BASH_SOURCE[0]}" "$here"/debian/{initramfs.conf,modules,from-disk}; } |
	sha256sum | cut -c1-16)
exec 9> "$images/.lock-machine-$kind" && flock 9
if [ ! -d "$image" ]; then
	work=$(mktemp -d -p "$images") && trap 'rm -rf --one-file-system "$work"' EXIT
	chmod 755 "$work" # apt drops root to download
	"$here/debian-sources.sh" | sed "s/ bookworm/ $release/; s/ main$/ main contrib/" > "$work/sources.list"
	apt-config dump | grep -E '^Acquire::(https?|Retries|AllowInsecure)' > "$work/apt.conf" || true
	# A module compiles faster without debug information and with less optimisation.
	KCFLAGS='-g0 -O1' mmdebstrap --variant=apt --include="$(IFS=, && echo "${packages[*]}")" \
		--aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io \
		--essential-hook='mkdir -p "$1"/etc/initramfs-tools/conf.d "$1"/usr/share/initramfs-tools/modules.d' \
		--essential-hook="copy-in $here/debian/initramfs.conf /etc/initramfs-tools/conf.d" \
		--essential-hook="copy-in $here/debian/modules /usr/share/initramfs-tools/modules.d" \
		--customize-hook="copy-in $here/debian/from-disk /usr/local/sbin" "${hooks[@]}" \
		--customize-hook='echo n1 > "$1"/etc/hostname && echo "127.0.0.1 localhost n1" > "$1"/etc/hosts && : > "$1"/etc/resolv.conf' \
		--customize-hook='chroot "$1" sh -c "systemd-machine-id-setup && touch /etc/.updated /var/.updated"' \
		"$release" "$work/root" "$work/sources.list" > "$work/log" 2>&1 || { tail -n 40 "$work/log" >&2 && die "mmdebstrap failed"; }
	mkdir "$work/image"
	cp "$work"/root/boot/vmlinuz-* "$work/image/vmlinuz"
	cp "$work"/root/boot/initrd.img-* "$work/image/initrd"
	mke2fs -q -t ext4 -L root -d "$work/root" "$work/image/disk.raw" 16G > /dev/null
	rm -rf "$images/machine-$kind"-???????????????? # earlier recipes
	mv "$work/image" "$image"
fi
echo "$image"
