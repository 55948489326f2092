#!/bin/sh
# build.sh [--arch amd64|arm64] [--keep DIRECTORY] OUT.qcow2: builds the template `apps` on Debian 12 or 13. It installs the tools that
# it lacks, which needs root, and takes 1.5 GiB in /var/tmp or $TMPDIR.
#
#   --keep DIRECTORY   keeps the unpacked packages there. If it exists, they are used again, without updates
#   $KERNEL_OPTIONS    is added to the kernel's command line
#
# The image has a FAT partition with the boot loaders, the kernel and init.sh, and an EROFS partition that becomes /usr.
# Both are filled offline, so no loop device is needed.
set -eu
umask 022
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin" MTOOLS_SKIP_CHECK=1

here=$(cd "$(dirname "$0")" && pwd -P)
boot_mib=63

die() { echo "$*" >&2 && exit 1; }
usage() { sed -n '2,/^#$/s/^# \{0,1\}//p' "$0" >&2 && exit 2; }

# Prints a command's output only if it fails.
quietly() { "$@" > "$work/log" 2>&1 || { tail -n 10 "$work/log" >&2 && die "$1 has failed"; }; }

install_tools() {
	tools='cpio:cpio depmod:kmod mcopy:mtools mkfs.erofs:erofs-utils mkfs.vfat:dosfstools qemu-img:qemu-utils sfdisk:fdisk xz:xz-utils'
	[ "$arch" != amd64 ] || tools="$tools syslinux:syslinux"
	missing=''
	for tool in $tools; do command -v "${tool%:*}" > /dev/null || missing="$missing ${tool#*:}"; done
	[ "$arch" != amd64 ] || [ -f /usr/lib/syslinux/mbr/mbr.bin ] || missing="$missing syslinux-common"
	[ -n "$missing" ] || return 0
	[ "$(id -u)" = 0 ] || die "Tools are missing. Run as root: apt-get install$missing"
	echo "Installing$missing"
	export DEBIAN_FRONTEND=noninteractive
	quietly apt-get -qq update
	# shellcheck disable=SC2086
	quietly apt-get -qq -o DPkg::Lock::Timeout=600 install --no-install-recommends $missing < /dev/null
}

add_own_files() {
	own=$root/usr/lib/appliance
	rm -rf "$own" "$root/usr/lib/app"
	mkdir "$own" "$root/usr/lib/app"
	for name in hotplug lease rc service stop; do install -m 755 "$here/$name.sh" "$own/$name"; done
	install -m 755 "$here/app" "$root/usr/bin/app"
	install -m 644 "$here"/*.jq "$here"/*.inc.sh "$root/usr/lib/app/"
	install -m 644 "$here/inittab" "$root/usr/share/factory/etc/"
	echo 'PWRF poweroff' > "$own/acpid.conf"
	# The guest agent runs `shutdown -h -P …` or `shutdown -h -r …`.
	printf '%s\n' '#!/bin/sh' 'case " $* " in *" -r "*) exec reboot ;; *) exec poweroff ;; esac' > "$root/usr/sbin/shutdown"
	chmod 755 "$root/usr/sbin/shutdown"
	# By this, the kernel finds its own /usr if the VM also has the root disk of another app.
	cat /proc/sys/kernel/random/uuid > "$own/id"
}

# Copies modules into the initramfs, and lists them in the order in which they must be loaded.
add_modules() { # LIST MODULE...
	list=$work/initrd/modules/$1 && shift
	modprobe --config /dev/null --dirname "$root/usr" --set-version "$(ls "$root/usr/lib/modules")" --show-depends --all "$@" > "$work/depends"
	awk '$1 == "insmod" && !seen[$2]++ { print $2 }' "$work/depends" > "$work/files"
	while read -r file; do
		cp "$file" "$work/initrd/modules/"
		echo "${file##*/}"
	done < "$work/files" > "$list"
}

# It is not compressed, because reading it costs less than unpacking it.
pack_initrd() (
	mkdir -p "$work/initrd" && cd "$work/initrd"
	mkdir -p dev modules new proc sys usr/bin
	for name in bin lib lib64 sbin; do ln -s "usr/$name" "$name"; done
	cp "$root/usr/bin/busybox" usr/bin/
	cp "$root/usr/lib/appliance/id" .
	install -m 755 "$here/init.sh" init
	# Without the host's entropy, mke2fs and Docker would wait for random numbers.
	add_modules usual virtio_rng crc32c_generic erofs virtio_blk
	add_modules others virtio_scsi sd_mod ahci
	find . | cpio --quiet -o -H newc -R 0:0 > "$work/boot/initrd"
)

add_boot_loaders() (
	cd "$work/boot"
	case $arch in
	amd64) console=ttyS0 efi=x64 ;;
	arm64) console=ttyAMA0 efi=aa64 ;;
	esac
	# Huge pages would round up the memory of every Go program.
	options="console=$console quiet panic=10 transparent_hugepage=madvise ${KERNEL_OPTIONS:-}"
	cp "$root"/boot/vmlinuz-* linux
	mkdir -p EFI/BOOT loader/entries
	cp "$root/usr/lib/systemd/boot/efi/systemd-boot$efi.efi" "EFI/BOOT/boot$efi.efi"
	printf 'linux /linux\ninitrd /initrd\noptions %s\n' "$options" > loader/entries/apps.conf
	[ "$arch" != amd64 ] || printf 'DEFAULT apps\nLABEL apps\nLINUX /linux\nINITRD /initrd\nAPPEND %s\n' "$options" > syslinux.cfg
)

pack_disk() {
	disk=$work/disk.raw
	# LZ4 costs the least CPU time, here and at each boot. EROFS needs no buffers for it.
	quietly mkfs.erofs --quiet -zlz4 -x-1 --all-root "$work/usr.erofs" "$root/usr"
	# mkfs.vfat uses all the space after its offset, so the disk gets its full size later.
	truncate -s $((1 + boot_mib))M "$disk"
	quietly mkfs.vfat -F 16 --offset=2048 "$disk" $((boot_mib * 1024))
	mcopy -s -i "$disk@@1M" "$work"/boot/* ::
	dd if="$work/usr.erofs" of="$disk" bs=1M seek=$((1 + boot_mib)) conv=sync status=none
	rm "$work/usr.erofs"
	printf 'label: dos\nstart=1MiB, size=%dMiB, type=ef, bootable\ntype=83\n' $boot_mib > "$work/partitions"
	quietly sfdisk --wipe-partitions never "$disk" < "$work/partitions"
	if [ "$arch" = amd64 ]; then
		syslinux --offset 1048576 --install "$disk"
		dd if=/usr/lib/syslinux/mbr/mbr.bin of="$disk" conv=notrunc bs=440 count=1 status=none
	fi
	qemu-img convert -f raw -O qcow2 "$disk" "$out"
}

command -v apt-get > /dev/null || die "This script needs Debian 12 or 13"
arch=$(dpkg --print-architecture) keep=''
while [ $# -gt 2 ]; do
	case $1 in
	--arch) arch=$2 ;;
	--keep) keep=$(realpath -m "$2") ;;
	*) usage ;;
	esac
	shift 2
done
case $#:$arch:${1:-} in 1:amd64:[!-]* | 1:arm64:[!-]*) out=$1 ;; *) usage ;; esac
[ -w "$(dirname "$out")" ] || die "Cannot write to the directory $(dirname "$out")"
[ "$arch" != amd64 ] || [ "$(dpkg --print-architecture)" = amd64 ] || die "Build for amd64 on an amd64 machine: only that has the boot loader's installer"

# /tmp may be in memory.
work=$(mktemp -d -p "${TMPDIR:-/var/tmp}" appliance.XXXXXX)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM
root=${keep:-$work/root}

install_tools
if [ ! -d "$root" ]; then
	rm -rf "$root.part"
	mkdir "$work/apt"
	sh "$here/unpack.sh" "$arch" "$root.part" "$work/apt"
	rm -r "$work/apt"
	mv "$root.part" "$root"
fi
echo "Packing the image"
mkdir "$work/boot"
add_own_files
pack_initrd
add_boot_loaders
pack_disk
echo "Built the image: $(du -m "$out" | cut -f1) MiB"
