#!/usr/bin/env bash
# probe-image.sh [--2023]: builds the tiny guest with drivers for real hardware and the command `secret`, and prints its path.
#
# It boots with a BIOS, and under Secure Boot with Debian's signed shim, GRUB and kernel. With --2023, shim has only the
# signature by Microsoft's certificate of that year. The image is cached by the hash of its recipe.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
PATH=$PATH:/usr/sbin:/sbin
export MTOOLS_SKIP_CHECK=1
packages=("$(apt-cache depends linux-image-amd64 | awk '/Depends: linux-image/ { print $2; exit }')" shim-signed grub-efi-amd64-signed)
# Those that tiny/rc loads, and those that tests load.
modules=(virtio_pci virtio_blk virtio_net virtio_balloon button evdev virtio_scsi sr_mod isofs
	8021q ahci efivarfs virtiofs xhci_pci)

mkdir -p "$images"
name=$images/probe${1:-}-of
image=$name-$({ cat "${BASH_SOURCE[0]}" "$here"/{tiny,probe}/* "$here/kernel-options" && echo "${packages[*]}"; } | sha256sum | cut -c1-16).qcow2
exec 9> "$images/.lock-probe" && flock 9
[ ! -f "$image" ] || { echo "$image" && exit; }

work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
cd "$work"
apt-get -qq -o APT::Sandbox::User="$(id -un)" download "${packages[@]}"
for package in *.deb; do dpkg -x "$package" tree; done
release=$(basename tree/lib/modules/*)
busybox depmod -b tree "$release"

mkdir -p root/{dev,mnt,proc,srv,sys,tmp} disk/EFI/{BOOT,debian}
install -D "$(command -v busybox)" root/bin/busybox && ln -s /bin/busybox root/init
install -D -t root/etc "$here"/tiny/{inittab,rc,lease}
# The kernel's messages show why a boot fails. Later ones would mix with the output of commands on the console.
sed -i '/^ip link set lo up/i dmesg -n 1' root/etc/rc
install -D "$here/tiny/power-button" root/etc/acpi/PWRF/00000080
install "$here/probe/secret" root/bin
for program in /usr/bin/tpm2 /usr/lib/x86_64-linux-gnu/libtss2-tcti-device.so.0; do echo "$program" && ldd "$program" | grep -o '/[^ ]*'; done |
	while read -r file; do install -D "$file" "root$file"; done
for module in "${modules[@]}"; do grep -E "/${module//_/[-_]}\.ko:" "tree/lib/modules/$release/modules.dep"; done | tr -d : | tr ' ' '\n' |
	while read -r file; do install -D -t "root/lib/modules/$release" "tree/lib/modules/$release/$file"; done
busybox depmod -b root "$release"
(cd root && find . | cpio --quiet -o -H newc -R 0:0) > disk/initrd

cp tree/boot/vmlinuz-* disk/vmlinuz
cp tree/usr/lib/shim/shimx64.efi.signed disk/EFI/BOOT/BOOTX64.EFI
[ "${1:-}" != --2023 ] || sbattach --signum 1 --remove disk/EFI/BOOT/BOOTX64.EFI
cp tree/usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed disk/EFI/BOOT/grubx64.efi
options="console=ttyS0 loglevel=1 nowatchdog $(grep -v '^#' "$here/kernel-options" | xargs)"
printf 'linux /vmlinuz %s loglevel=7\ninitrd /initrd\nboot\n' "$options" > disk/EFI/debian/grub.cfg
printf 'DEFAULT probe\nLABEL probe\n  LINUX /vmlinuz\n  INITRD /initrd\n  APPEND %s\n' "$options" > disk/syslinux.cfg

truncate -s 48M disk.raw
printf 'label: dos\nstart=2048, type=e, bootable\n' | sfdisk --quiet disk.raw
mkfs.vfat -F 16 --offset=2048 disk.raw $((47 * 1024)) > /dev/null
mcopy -s -i disk.raw@@1M disk/* ::
syslinux --offset $((1 << 20)) --install disk.raw
dd if=/usr/lib/syslinux/mbr/mbr.bin of=disk.raw conv=notrunc bs=440 count=1 status=none
rm -f "$name"-* # earlier recipes
qemu-img convert -O qcow2 disk.raw "$image.part" && mv "$image.part" "$image"
echo "$image"
