#!/usr/bin/env bash
# live-image.sh [OUT]: builds a live system as an ISO for the BIOS, and prints its path.
#
# It is the tiny guest with `live` on its kernel's command line, and with its own disk image at /disk.raw. So
# `dd if=/disk.raw of=/dev/vda` installs it.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
tiny=$("$here/tiny-image.sh")
image=$images/live-$({ cat "${BASH_SOURCE[0]}" && echo "$tiny"; } | sha256sum | cut -c1-16).iso

exec 9> "$images/.lock" && flock 9
if [ ! -f "$image" ]; then
	work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
	cd "$work" && mkdir cd
	qemu-img convert -O raw "$tiny" disk.raw
	MTOOLS_SKIP_CHECK=1 mcopy -i disk.raw@@1M ::vmlinuz ::initrd ::syslinux.cfg cd/
	echo disk.raw | cpio --quiet -o -H newc > cd/disk
	sed -i 's|INITRD /initrd|&,/disk|; s|APPEND|& live|' cd/syslinux.cfg
	cp /usr/lib/ISOLINUX/isolinux.bin /usr/lib/syslinux/modules/bios/ldlinux.c32 cd/
	xorriso -as mkisofs -quiet -R -o live.iso -b isolinux.bin -no-emul-boot -boot-load-size 4 -boot-info-table cd 2> log ||
		{ cat log >&2 && exit 1; }
	find "$images" -maxdepth 1 -name 'live-*.iso' -delete # earlier recipes
	cp live.iso "$image.part" && mv "$image.part" "$image"
	cd "$OLDPWD"
fi
if [ $# -gt 0 ]; then cp --reflink=auto "$image" "$1" && image=$1; fi
realpath "$image"
