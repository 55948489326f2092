#!/usr/bin/env bash
# arm-guest.sh: boots an emulated arm64 guest from the golden file of its domain, on a host of the lab. Root.
#
# Its boot loader is not signed, so it starts only without Secure Boot. Only the file's paths and network are replaced.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
hosts() { "$here/hosts.sh" "$1" --name "arm-$$" "${@:2}"; }

"$here/install.sh" --for arm
work=$(mktemp -d) && trap 'hosts down; rm -rf "$work"' EXIT
chmod 755 "$work" # apt drops root to download
cd "$work"
"$here/debian-sources.sh" | mmdebstrap --quiet --variant=extract --architecture=arm64 \
	--include=linux-image-cloud-arm64,busybox-static,systemd-boot-efi bookworm root

mkdir -p initrd esp/EFI/BOOT esp/loader/entries
cp root/bin/busybox initrd
printf '#!/busybox sh\necho "READY on $(/busybox uname -m) with $(/busybox nproc) CPUs"\n/busybox poweroff -f\n' > initrd/init
chmod 755 initrd/init
(cd initrd && find . | cpio --quiet -o -H newc) > esp/initrd
cp root/boot/vmlinuz-* esp/linux
cp root/usr/lib/systemd/boot/efi/systemd-bootaa64.efi esp/EFI/BOOT/BOOTAA64.EFI
printf 'linux /linux\ninitrd /initrd\noptions console=ttyAMA0 quiet\n' > esp/loader/entries/linux.conf
mkfs.vfat -C disk.raw $((64 * 1024)) > /dev/null
mcopy -s -i disk.raw esp/* ::
qemu-img convert -O qcow2 disk.raw disk.qcow2

sed -E "s,/var/lib/waifud/volumes/[^\"]*,$work/disk.qcow2,; s,/var/log/waifud/console.log,$work/console,
	s,network=\"waifud\",network=\"guests\",; /<filterref/,/<\/filterref/d" "$here/../../node/hypervisor/src/xml/goldens/aarch64.xml" > domain.xml
hosts up 1
hosts exec n1 virsh --quiet net-create "$here/network.xml"
hosts exec n1 virsh --quiet create "$work/domain.xml"
for _ in {1..600}; do
	! grep -a 'READY on aarch64' console || exit 0
	sleep 1
done
tail -n 30 console
echo "arm-guest: the guest did not boot" >&2
exit 1
