#!/usr/bin/env bash
# ceph.sh DIR ADDRESS: starts a Ceph of one monitor, one manager and one OSD in memory, with the pool `vms`. It runs until its
# namespace ends. DIR gets ceph.conf, the keyrings of the users admin and waifud, and a file with the pid of each daemon.
set -euo pipefail

[ $# = 2 ] || { sed -n '2,/^set -/s/^# \{0,1\}//p' "$0" >&2 && exit 2; }
dir=$1 address=$2
fsid=$(cat /proc/sys/kernel/random/uuid) osd=$(cat /proc/sys/kernel/random/uuid)
mkdir -p "$dir"/{mon,mgr,osd,modules}
cd "$dir"
export CEPH_CONF=$dir/ceph.conf
cat > ceph.conf << EOF
[global]
fsid = $fsid
mon host = v2:$address:3300
run dir = $dir
admin socket =
log file =
[client.admin]
keyring = $dir/admin.keyring
[mon]
mon data = $dir/mon
mon cluster log to file = false
mon data avail crit = 1
mgr initial modules =
osd pool default size = 1
paxos propose interval = 0.05
mon mgr digest period = 1
mgr stats period = 1
[mgr]
public addr = $address
mgr data = $dir/mgr
keyring = $dir/mgr/keyring
mgr module path = $dir/modules
mgr tick period = 1
[osd]
public addr = $address
osd data = $dir/osd
keyring = $dir/osd/keyring
osd objectstore = memstore
memstore device bytes = $((64 << 30))
EOF

key() { ceph-authtool --create-keyring "$1" --gen-key --name "${@:2}"; }
trap '[ $? = 0 ] || cat log >&3' EXIT
exec 3>&2 > log 2>&1 < /dev/null
key mon.keyring mon. --cap mon 'allow *'
key admin.keyring client.admin --cap mon 'allow *' --cap osd 'allow *' --cap mgr 'allow *'
key mgr/keyring mgr.a --cap mon 'allow profile mgr' --cap osd 'allow *'
key osd/keyring osd.0 --cap mon 'allow profile osd' --cap osd 'allow *' --cap mgr 'allow profile osd'
key ceph.client.waifud.keyring client.waifud --cap osd 'profile rbd pool=vms' \
	--cap mon 'profile rbd, allow command "osd blocklist" with blocklistop=rm'
cat admin.keyring {mgr,osd}/keyring ceph.client.waifud.keyring >> mon.keyring
monmaptool --create --addv a "[v2:$address:3300]" --fsid "$fsid" monmap
ceph-mon --mkfs --id a --monmap monmap --keyring mon.keyring
ceph-mon --id a --pid-file "$dir/mon.pid" 3>&-
ceph-mgr --id a --pid-file "$dir/mgr.pid" 3>&-
printf '%s\n' "osd create $osd" 'osd pool create vms 1' | ceph
ceph-osd --id 0 --mkfs --osd-uuid "$osd"
ceph-osd --id 0 --pid-file "$dir/osd.pid" 3>&-
rbd pool init vms
# The manager reports the free space a moment later.
timeout 60 sh -c "until ceph df --format json | grep -q '\"max_avail\":[1-9]'; do sleep 0.2; done"
