#!/usr/bin/busybox sh
# The first process, in the initramfs. It mounts the template as /usr and the data disk as /, and starts init there.
# It writes only to a blank disk and to one that it has formatted itself. Without such a disk, it powers the VM off.
#
# This shell prefers busybox's own programs to those of the same name in /usr, so those are called by their paths.
# shellcheck shell=dash
export PATH=/usr/sbin:/usr/bin
label=waifud-app

refuse() { # REASON REMEDY
	printf '\nThis app cannot run: %s\n%s\n\n' "$1" "$2"
	poweroff -f
	exit 1
}

load() { # LIST
	while read -r file; do [ ! -e "/modules/$file" ] || { insmod "/modules/$file" && rm "/modules/$file"; }; done < "/modules/$1"
}

# Runs a search for a disk. Disks on SCSI and SATA need more drivers, and appear with a delay.
search() { # FUNCTION
	! "$1" || return 0
	load others
	for _ in $(seq 40); do
		! "$1" || return 0
		sleep 0.25
	done
	return 1
}

mount_system() {
	read -r id < /id
	for partition in /dev/[sv]d*2; do
		mount -t erofs -o ro,cache_strategy=disabled "$partition" /new 2> /dev/null || continue
		[ "$(cat /new/lib/appliance/id)" != "$id" ] || { mount -o move /new /usr && return 0; }
		umount /new
	done
	return 1
}

find_data() {
	for block in /sys/block/[sv]d*; do
		# The serial of a SCSI or SATA disk follows a header of four bytes, and may be padded.
		serial=$(cat "$block/serial" 2> /dev/null || tail -c +5 "$block/device/vpd_pg80" 2> /dev/null | tr -d ' \0')
		[ "$serial" != data ] || { disk=/dev/${block##*/} && return 0; }
	done
	return 1
}

# RAID and ZFS also have signatures at the end. After a read error the sum differs, so the disk does not count as blank.
is_blank() {
	for offset in 0 $(($(blockdev --getsize64 "$disk") - 4194304)); do
		sum=$(dd if="$disk" bs=1M count=4 skip="$offset" iflag=skip_bytes,fullblock status=none | md5sum)
		[ "$sum" = 'b5cfa9d6c8febd618f91ac2843d50a1c  -' ] || return 1
	done
}

# Reads the label in ext4's superblock.
is_ours() { [ "$(dd if="$disk" bs=8 skip=143 count=2 status=none | tr -d '\0')" = $label ]; }

mount_data() {
	search find_data || refuse 'it has no disk named "data".' \
		'Attach its disk with `waifuctl disk attach NAME data FILE`, or add an empty one with `waifuctl disk add NAME data 20G`.'
	restore='Go back with `waifuctl snapshot restore NAME SNAPSHOT`, or repair the disk in another VM after `waifuctl disk detach NAME data`.'
	if is_ours; then
		/usr/sbin/e2fsck -p "$disk"
		[ $? -lt 4 ] || refuse 'the file system on its disk "data" is damaged.' "$restore"
	elif is_blank; then
		echo "Formatting the blank data disk"
		/usr/sbin/mke2fs -q -t ext4 -T default -m 1 -L $label -E nodiscard "$disk" ||
			refuse 'its disk "data" could not be formatted.' 'See whether its pool is full: `waifuctl pool list`.'
	else
		refuse 'its disk "data" is neither blank nor that of an app. The disk was not changed.' \
			'Keep it with `waifuctl disk detach NAME data`, and add an empty one with `waifuctl disk add NAME data 20G`.'
	fi
	/usr/sbin/modprobe ext4
	mount -t ext4 -o discard,errors=remount-ro "$disk" /new || refuse 'its disk "data" could not be mounted.' "$restore"
}

# The system may be newer or older than at the last boot, so its files in /etc are replaced. They are copies, because stacks
# mount some of them. Nothing is written if they are the same, so a full disk still boots.
fill_root() (
	set -e
	cd /new
	mkdir -p dev etc/ssh etc/ssl/certs mnt proc root run srv sys tmp usr var/lib/firmware var/local var/log
	for link in bin:usr/bin sbin:usr/sbin lib:usr/lib lib64:usr/lib64 var/run:/run etc/mtab:/proc/mounts \
		etc/hosts:/run/hosts etc/resolv.conf:/run/resolv.conf; do
		[ -L "${link%:*}" ] || ln -sf "${link#*:}" "${link%:*}"
	done
	[ -s etc/localtime ] || cp /usr/share/zoneinfo/Etc/UTC etc/localtime
	[ -s etc/timezone ] || echo Etc/UTC > etc/timezone
	cd /usr/share/factory
	find etc -type f | while read -r file; do
		! cmp -s "$file" "/new/$file" || continue
		cp "$file" /new/etc/.new
		mv /new/etc/.new "/new/$file"
	done
)

# The shell finds busybox's other programs through /proc.
busybox mount -t proc -o nosuid,nodev,noexec proc /proc
mount -t devtmpfs -o nosuid dev /dev
mount -t sysfs -o nosuid,nodev,noexec sys /sys
mkdir /etc && ln -s /proc/mounts /etc/mtab
load usual
search mount_system || refuse 'its system was not found on the root disk.' 'Replace the system, and keep the data: `waifuctl reinit NAME`.'
mount_data
# The disk is grown first, because that is the remedy for a full one.
/usr/sbin/resize2fs "$disk" > /resize.log 2>&1 || cat /resize.log
rm -rf /new/var/tmp
fill_root
# shellcheck disable=SC2181 # in a condition, its `set -e` would have no effect
[ $? = 0 ] || refuse 'its disk "data" has no room for the files in /etc.' 'Enlarge the disk: `waifuctl disk grow NAME data SIZE`.'
mkdir -m 1777 /new/var/tmp
for directory in dev sys usr proc; do mount -o move /$directory /new/$directory; done
exec /new/usr/bin/busybox switch_root /new /usr/bin/init
