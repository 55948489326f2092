#!/usr/bin/env bash
# Runs in the machine of ../guests-lvm.sh.
set -euo pipefail

trap 'echo "line $LINENO failed"; tail /var/waifud.log; zfs list -t all; dmsetup ls' ERR
ctl() { ./waifuctl --quiet --timeout 10m "$@"; }
await() { timeout 300 sh -c "until $1; do sleep 1; done"; }
# What happens to the volumes when the host boots.
boot() {
	zpool export tank
	udevadm settle
	zpool import -d /var tank
	udevadm trigger --action=add --subsystem-match=block --sysname-match='zd*' --settle
	await '[ -z "$(systemctl list-units --plain --no-legend "lvm-activate-*")" ]'
	udevadm settle
}

dpkg --install --skip-same-version ./*.deb &> /var/waifud.log
install -m 644 63-waifud.rules /etc/udev/rules.d
udevadm control --reload
modprobe zfs
truncate --size=1G /var/tank
zpool create -m none tank /var/tank
install -D /dev/stdin /etc/waifud/waifud.toml <<< 'pool = [{ name = "fast", kind = "zfs", dataset = "tank" }]'
ip address add 192.0.2.1/24 dev lo
./waifud init --name n1 --advertise 192.0.2.1:7443 2> /dev/null
./waifud run 2> /var/waifud.log &
await './waifuctl node show n1 2>&1 | grep -q "fast (zfs): ok"'

echo "a disk that is a physical volume of LVM"
truncate --size=32M /var/guest.raw
loop=$(losetup --find --show /var/guest.raw)
lvm vgcreate guest "$loop"
lvm lvcreate --name root --size 8M guest
lvm vgchange --activate n guest
losetup --detach "$loop"

echo "its template, a VM with a snapshot, and a deleted VM"
qemu-img convert -O qcow2 /var/guest.{raw,qcow2}
ctl template add lvm --file /var/guest.qcow2
ctl create -t lvm -n web -m 64M -d 32M --pool fast --no-start
ctl snapshot create web one
ctl copy web twin --no-start
ctl delete twin --yes
await 'zfs list -H -t volume -o name | grep -q /deleted/'
kill $! && wait
boot
find /dev/zvol -type l
[ ! -e /dev/guest/root ]

echo "without the rule, the host would activate it"
zfs list -H -t volume -o name | grep -v /vms/ | xargs -n 1 zfs set volmode=none
rm /etc/udev/rules.d/63-waifud.rules
udevadm control --reload
rm -rf /run/lvm/{pvs,vgs}_online/*
boot
await '[ -e /dev/guest/root ]'
