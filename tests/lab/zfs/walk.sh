#!/usr/bin/env bash
# Runs in machine.sh's machine with ZFS: takes a running VM through snapshots, moves and a copy on ZFS, with waifud under its
# own systemd unit. Linux takes many minutes to boot in an emulator inside an emulator, so the guest only halts, and its
# QEMU writes for it.
set -euo pipefail
set -o errtrace

trap 'echo "walk: line $LINENO failed"; journalctl --no-pager --lines=40 --unit=waifud; zfs list -t all' ERR
step() { printf '[%4d s] %s\n' "$SECONDS" "$*"; }
ctl() { waifuctl --quiet --timeout 10m "$@"; }
await() { for _ in $(seq 120); do "$@" && return || sleep 1; done && false; }

id_of() { ctl show "$1" -o json | sed -n 's/^  "id": "\(.*\)",$/\1/p'; }
# Writes a letter into one of the cells 0 to 3 of both disks, through the devices of the running guest.
write() { # CELL LETTER
	local id device
	id=$(id_of web)
	for device in $(virsh qemu-monitor-command --hmp "$id" 'info block' | grep -o '/machine/.*/virtio-backend'); do
		virsh qemu-monitor-command --hmp "$id" "qemu-io -d $device \"write -f -P $(printf %d "'$2") 4$1M 512\""
	done > /dev/null
}
# Checks the letters in the two volumes that a guest has open.
expect() { # VM LETTERS
	local found
	found=$(for volume in $(virsh domblklist "$(id_of "$1")" | grep -o '/dev/zvol/.*'); do
		for cell in 0 1 2 3; do dd bs=1M skip=4$cell count=1 iflag=direct status=none if="$volume" | tr -s a-z; done
	done | tr -dc a-z)
	[ "$found" = "$2$2" ] || { echo "walk: expected $2 twice in $1, found $found" && false; }
}
restore() { ctl snapshot restore web "$1" --yes; }
has_pool() { [[ $(ctl node show n1) = *"fast (zfs): $1"* ]]; }
has_volumes() { [ "$(zfs list -H -t volume -o name | grep -vc /images/ || true)" = "$1" ]; }

step "a node with a pool"
install waifud waifuctl /usr/bin
install -m 644 waifud.service waifud-guests.service /etc/systemd/system
install -D -m 644 zfs.conf /etc/systemd/system/waifud.service.d/zfs.conf
systemctl daemon-reload
ip link add lan type bridge
ip address add 192.0.2.1/24 dev lan
ip link set lan up
modprobe zfs
truncate --size=2G /var/tank
zpool create -m none tank /var/tank
mkdir -p /etc/waifud
printf '[node]\nname = "n1"\nadvertise = "192.0.2.1:7443"\n' > /etc/waifud/waifud.toml
printf '[hypervisor]\nshutdown_grace = "1s"\n' >> /etc/waifud/waifud.toml
waifud init 2> /dev/null
systemctl start waifud
await sh -c 'waifuctl node show n1 | grep -q "default (dir): ok"'
ctl pool add fast --zfs tank
await has_pool ok
zfs list tank/waifud
# A boot sector with cli and hlt, and one partition.
printf '\372\364%444s\0\0\0\0\203\0\0\0\1\0\0\0\1\0\0\0%48s\125\252' '' '' | tr ' ' '\0' > /var/halt.raw
truncate --size=1M /var/halt.raw
ctl template add halt --file /var/halt.raw
ctl create -t halt -n web -m 64M -d 64M --add-disk data=64M --pool fast --no-wait
ctl wait web --for running

step "three snapshots"
write 0 a; ctl snapshot create web one
write 1 b; ctl snapshot create web two
write 2 c; ctl snapshot create web three
step "a disk grows while the guest runs"
ctl resize web -d 80M
virsh domblkinfo "$(id_of web)" vda | grep "Capacity: *$((80 << 20))"
step "the first and the third are restored, the second is deleted"
restore one; expect web a
restore three; expect web abc
ctl snapshot delete web two --yes
step "a disk moves to a directory and back"
ctl disk move web --pool default
write 3 d
ctl disk move web --pool fast
expect web abcd
[ "$(zfs list -Hp -o used tank)" -lt $((16 << 20)) ]
step "a copy outlives its original"
ctl copy web twin --no-start
ctl delete web --now --yes
step "the zpool is exported and imported"
zpool export tank
await has_pool unavailable
ctl start twin --no-wait
await sh -c 'waifuctl show twin | grep -q "pool fast is unavailable"'
zpool import -d /var tank
await sh -c 'waifuctl list -o name status=running | grep -q twin'
expect twin abcd
ctl delete twin --now --yes
await has_volumes 0
step "done"
