#!/usr/bin/env bash
# file-systems.sh: makes two disks with the same directory in each kind of file system, and prints where they are. Root.
#
#   root.raw   1 FAT, 2 ext4, 3 XFS, 4 btrfs with the subvolume `home`, 5 NTFS, 6 LVM; all but the last have /docs
#              LVM has system/root (XFS, with /etc) and system/wide (ext4), which continues on the second disk
#   data.raw   1 the rest of that group, 2 another group with store/files (ext4)
#   tree       what they contain; FAT and NTFS have only docs/plain
#
# The result is cached by the hash of this file.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
made=$images/file-systems-$(sha256sum < "${BASH_SOURCE[0]}" | cut -c1-16)

make_tree() {
	local long
	long=$(printf 'long%.0s' {1..50})
	mkdir -p tree/docs/{plain/deep/er,empty,closed,"$long"} && cd tree/docs
	head -c 3000001 /dev/urandom > plain/noise
	echo letter > 'plain/Grüße & more.txt' && : > plain/deep/er/nothing
	echo secret > closed/key && echo '#!/bin/sh' > script && echo long > "$long/$long"
	# Names that mean something to guestfish, and one that is no text.
	echo odd | tee -- $'a"b\\c\n!exit | x #' -dash $'latin\xe4' > /dev/null
	ln -s plain/noise near && ln -s /etc/passwd far && ln -s "$long/$long" distant && ln -s nowhere dangling
	chmod 600 closed/key && chmod 500 closed && chmod 751 script && chmod 3775 empty && chown 1234:5678 script
	find . -exec touch --no-dereference --date='2024-05-06 07:08:10Z' {} +
	cd ../..
	tar -C tree -cf all.tar docs && tar -C tree -cf plain.tar docs/plain
}

fill() { printf 'mount %s /\ntar-in %s.tar /\n%s\numount-all\n' "$1" "$2" "${3:-}"; } # DEVICE ARCHIVE [COMMAND]

mkdir -p "$images"
exec 9> "$images/.lock-file-systems" && flock 9
if [ ! -d "$made" ]; then
	work=$(mktemp -d -p "$images") && trap 'rm -rf "$work"' EXIT
	cd "$work" && make_tree
	truncate --size=1G root.raw && truncate --size=128M data.raw
	printf 'label: gpt\n,32M\n,32M\n,310M\n,128M\n,32M\n,340M\n' | /sbin/sfdisk --quiet --no-tell-kernel root.raw
	printf 'label: gpt\n,64M\n,48M\n' | /sbin/sfdisk --quiet --no-tell-kernel data.raw
	"$here/guestfs.sh" guestfish --format=raw --add root.raw --add data.raw >&2 <<-END
		run
		mkfs vfat /dev/sda1
		mkfs ext4 /dev/sda2
		mkfs xfs /dev/sda3
		mkfs btrfs /dev/sda4
		mkfs ntfs /dev/sda5
		vgcreate system "/dev/sda6 /dev/sdb1"
		vgcreate store /dev/sdb2
		lvcreate root system 320
		lvcreate wide system 64
		lvcreate files store 32
		mkfs xfs /dev/system/root
		mkfs ext4 /dev/system/wide
		mkfs ext4 /dev/store/files
		$(fill /dev/sda1 plain && fill /dev/sda2 all && fill /dev/sda3 all && fill /dev/sda5 plain)
		$(fill /dev/sda4 all $'btrfs-subvolume-create /home\ntar-in all.tar /home')
		$(fill /dev/system/root all 'mkdir /etc' && fill /dev/system/wide all && fill /dev/store/files all)
	END
	rm -rf ./*.tar "$images"/file-systems-* # earlier recipes
	mv "$work" "$made"
fi
echo "$made"
