#!/bin/sh
# Does the work of udev at a fraction of its cost: loads drivers, names devices, starts DHCP, brings CPUs online, and grows the
# data disk's file system. It creates /run/appliance/settled once the devices that the VM had at its start have appeared.
# shellcheck shell=dash disable=SC3045

# Prints the kernel's events, except those of the cards and devices that Docker creates, as: ACTION SUBSYSTEM PATH [MODALIAS]
events() {
	# Without a program, uevent would print the events itself, but into a buffer.
	uevent sh -c 'case $ACTION:$DEVPATH in
		*:/devices/virtual/*) ;;
		add:/devices/* | change:/devices/* | remove:/devices/*) echo "$ACTION $SUBSYSTEM /sys$DEVPATH $MODALIAS" ;;
	esac'
}

load() { # MODALIAS
	case $1 in
	# The screen, its tablet and keyboard, and QEMU's chipset, except for network cards and USB controllers.
	virtio:d00000010* | usb:v0627* | input:* | scsi:t-0x05* | cpu:* | acpi:* | platform:*) ;;
	pci:*sv00001AF4sd00001100bc0[13-6]* | pci:*sv00001AF4sd00001100bc0Csc05* | pci:*bc06* | usb:v1D6B*) ;;
	# Many devices have no driver.
	*) /usr/sbin/modprobe -bq "$1" ;;
	esac
}

# The name that udev gives a USB serial adapter in /dev/serial/by-id.
serial_name() ( # PATH
	cd -P "$1/device" || exit
	[ ! -e port_number ] || { port=-port$(cat port_number) && cd ..; }
	first() { cat "../$1" 2> /dev/null || cat "../$2"; }
	printf '%s\n' "$(first manufacturer idVendor)" "$(first product idProduct)" "$(cat ../serial 2> /dev/null)" |
		awk -v end="-if$(cat bInterfaceNumber)${port:-}" '
			NF { $1 = $1; gsub(/[^-0-9A-Za-z#+.:=@_]/, "_"); name = name (name ? "_" : "usb-") $0 }
			END { print name end }'
)

link() { # DEVICE DIRECTORY NAME
	mkdir -p "$2" && ln -sfn "../../$1" "$2/$3"
}

share() { # GROUP PATH
	device=$(sed -n 's/^DEVNAME=//p' "$2/uevent")
	[ -z "$device" ] || { chgrp "$1" "/dev/$device" && chmod 660 "/dev/$device"; }
}

add_card() { # NAME
	mkdir "/run/appliance/card.$1" 2> /dev/null || return 0
	[ ! -e /run/appliance/closed ] || /usr/lib/appliance/service close "$1" || return
	ip link set "$1" up
	udhcpc -f -S -i "$1" -s /usr/lib/appliance/lease -p "/run/appliance/card.$1/pid" -T 1 -t 5 -A 3 -O staticroutes -O mtu -O search \
		< /dev/null > /dev/null 2>&1 &
}

handle() { # ACTION SUBSYSTEM PATH [MODALIAS]
	name=${3##*/}
	[ "$1" != add ] || [ -z "$4" ] || load "$4"
	case $1:$2:$name in
	add:net:*) add_card "$name" ;;
	remove:net:*) cat "/run/appliance/card.$name"/pid* | xargs kill && rm -rf /run/appliance/*."$name" ;;
	add:cpu:*) echo 1 > "$3/online" ;;
	add:block:vd*) [ ! -e "$3/serial" ] || { read -r serial < "$3/serial"; [ -z "$serial" ] || link "$name" /dev/disk/by-id "virtio-$serial"; } ;;
	add:tty:ttyUSB* | add:tty:ttyACM*) share dialout "$3" && link "$name" /dev/serial/by-id "$(serial_name "$3")" ;;
	remove:tty:* | remove:block:*)
		for path in /dev/serial/by-id/* /dev/disk/by-id/*; do [ -e "$path" ] || rm -f "$path"; done
		;;
	add:drm:* | add:video4linux:* | add:dvb:*) share video "$3" ;;
	add:sound:*) share audio "$3" ;;
	change:scsi:*) echo 1 > "$3/rescan" ;;
	# In the background, because it waits while the file system is frozen.
	change:block:"${data##*/}") flock /run/appliance/resize /usr/sbin/resize2fs "$data" 2>&1 < /dev/null | logger -t resize2fs & ;;
	esac
}

# Virtio devices come first, because the boot waits for the network.
add_present() {
	for bus in virtio pci scsi; do
		for path in "/sys/bus/$bus/devices"/*; do
			[ ! -e "$path/modalias" ] || [ -e "$path/driver" ] || { read -r alias < "$path/modalias" && load "$alias"; }
		done
		for path in /sys/class/net/*; do [ ! -e "$path/device" ] || add_card "${path##*/}"; done
	done
	for path in /sys/block/vd*; do handle add block "$path"; done
}

data=$(awk '$2 == "/" && $3 == "ext4" { print $1 }' /proc/mounts)
events | {
	# Loading a driver causes events, so the listener must be there first. Only its socket has protocol 15 and a group.
	until grep -qE '^[^ ]+ +15 +[0-9]+ +0*[1-9a-f][0-9a-f]* ' /proc/net/netlink; do sleep 0.05; done
	add_present < /dev/null
	# USB devices appear some tenths of a second after their controller.
	while read -r -t 1 action subsystem path alias; do handle "$action" "$subsystem" "$path" "$alias"; done
	: > /run/appliance/settled
	while read -r action subsystem path alias; do handle "$action" "$subsystem" "$path" "$alias"; done
}
