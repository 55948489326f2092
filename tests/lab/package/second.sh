#!/usr/bin/env bash
# second.sh: package-test.sh runs this inside the machine after a reboot. It checks that the guests were shut down with the host
# and run again, then removes the packages.
set -euo pipefail

until_true() { # SECONDS COMMAND...
	local end=$((SECONDS + $1))
	until "${@:2}"; do [ "$SECONDS" -lt "$end" ] || { echo "timed out: ${*:2}" && exit 1; }; sleep 0.2; done
}
runs() { [ "$(waifuctl ls --columns name,status)" = "$(printf 'one\trunning')" ]; }
guest() { pgrep --full 'qemu-system.*guest=ec2'; }

# The previous boot's journal shows the right order: first the daemon stopped, then the guest shut down cleanly.
journalctl --boot -1 --output cat | grep -E 'Stopped waifud.service|guests shut down,' | tail -n 2 > /root/order
diff /root/order - <<'END'
Stopped waifud.service - waifud, virtual machines on a cluster of equal nodes.
1 guests shut down, 0 switched off
END

# The desired state has not changed.
[ "$(systemctl is-active waifud)" = active ]
until_true 60 runs
until_true 60 guest

# After `apt remove`, data and guests remain.
apt-get remove --yes waifud waifuctl
[ ! -e /usr/bin/waifud ]
[ ! -e /usr/bin/waifuctl ]
guest
[ -f /etc/waifud/waifud.toml ]
[ -d /var/lib/waifud/cluster/raft ]
# After a new installation, waifud continues with its data. The commands are those of install.md; of all sources, only our
# repository can be reached here.
apt-get update -o Acquire::Retries=0
apt-get install --yes waifud waifuctl
systemctl start waifud
until_true 60 runs

# After `apt purge`, the node is no member any more, but the VMs' disks remain.
apt-get purge --yes waifud waifuctl 2>&1 | tee /root/purged
grep -q 'disks of VMs and the images below them are left' /root/purged
[ ! -e /etc/waifud ]
[ ! -e /var/lib/waifud/cluster ]
ls /var/lib/waifud/volumes/*.qcow2 /var/lib/waifud/images/*
guest
# Without disks, a purge removes everything.
apt-get install --yes waifud
rm -r /var/lib/waifud/volumes*/*
apt-get purge --yes waifud
[ ! -e /var/lib/waifud ]

# Removes the remaining parts of the guests' network as node/docs/install.md describes.
virsh destroy "$(virsh list --name)"
virsh net-destroy waifud
virsh net-undefine waifud
virsh nwfilter-undefine waifud-guest
nft delete table inet waifud
nft delete table bridge waifud
ip link delete waifu0
