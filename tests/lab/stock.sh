#!/usr/bin/env bash
# stock.sh bookworm|trixie [PART...]: installs the Debian packages on a stock Debian 12 or 13 with AppArmor, in an emulated machine,
# and uses every operation on a running VM. Uses sudo if it is not run as root.
#
# PARTs are functions of stock/run. Without any, it runs all; CI begins with `short`. It fails on any denial by AppArmor and on any
# finding of waifuctl doctor that it does not expect.
#
# stock.sh --real KIND [PART...]: the same with the optimised packages in target/package, which it builds unless they are up to date.
# stock.sh bookworm+trixie|zfs+zfs: makes a cluster of two such machines instead, and moves a VM between them (stock/pair).
# stock.sh bookworm+trixie ceph: the same with its disks on a Ceph that runs beside the machines (stock/on-ceph). Only as root.
# stock.sh bookworm-devices|trixie-devices: gives a VM the devices and VLANs of a machine with an IOMMU (devices/run).
# With PARTs, it only takes the larger image of such a machine, which has swtpm.
# stock.sh KIND drives: the machine has NVMe drives, of which one is failing (stock/drives).
# stock.sh trixie-guestfs install files_in_backups: reads a guest's LVM in a backup, with libguestfs in its unit.
#
# These need KVM in the machine, which WAIFUD_MACHINE_CPU=EPYC gives it. For a pair, EPYC+EPYC-Rome names two models.
# stock.sh KIND kvm, stock.sh KIND+KIND kvm: guests on KVM, and their live moves (stock/on-kvm).
# stock.sh KIND this-machine: tests stock/this-machine.sh, which runs the checks on a real machine.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
root=$(realpath "$here/../..")

real=''
[ "${1:-}" != --real ] || { real=1 && shift; }
[ $# != 0 ] || { sed -n '2,/^set -/s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2 && exit 2; }
work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
payload=$work/payload
mkdir "$payload"
cp "$here"/stock/{run,steps.sh,on-ceph,on-kvm} "$payload"
[[ $1 != *+* ]] || cp "$here/stock/pair" "$payload/run"
if [[ $1 == *-devices && $# = 1 ]]; then
	cp "$here/devices/run" "$payload" && cp "$("$here/probe-image.sh")" "$payload/probe.qcow2"
	sed "s|MONITOR|$work/monitor|" "$here/devices/hardware" > "$payload/hardware"
	mkfifo "$work/monitor.in" && ln -s /dev/null "$work/monitor.out"
fi
if [ "${2:-}" = this-machine ]; then
	cp -r "$here/stock" "$payload" && cp "$here/stock/around-this-machine" "$payload/run"
	# The image has no assembler.
	install -D -t "$payload/binutils/bin" /usr/bin/{as,ld}
	ldd /usr/bin/{as,ld} | grep -oE '/\S*/lib(bfd|ctf|sframe)\S*' | sort --unique | xargs install -D -t "$payload/binutils/lib"
fi
if [[ $1 == *-guestfs ]]; then
	for disk in root data; do qemu-img convert -c -O qcow2 "$("$here/file-systems.sh")/$disk.raw" "$payload/$disk.qcow2"; done
fi
[ "${2:-}" != drives ] || cp "$here/stock/drives" "$payload/hardware"
cp "$here/debian/systemd-init" "$payload/init"
echo "${*:2}" > "$payload/parts"

"$here/stock/guest.sh" "$payload"

version_in() { sed -n 's/^version = "\(.*\)"$/\1/p'; } # < Cargo.toml
version=$(version_in < "$root/Cargo.toml")

# Packages of --dev may be in the same directory; they are compressed with gzip.
is_up_to_date() { # DEB
	[[ -f $1 && $(ar t "$1") = *data.tar.xz* ]] &&
		[ -z "$(find "$root"/{Cargo.*,consensus,ctl,gossip,node,web} -name node_modules -prune -o -newer "$1" -print -quit)" ]
}

# Without compression, because unpacking unoptimised programs takes minutes on an emulated CPU.
pack() { dpkg-deb --build -Znone "$work/$1" "$2/$1.deb" > /dev/null; } # PACKAGE DIRECTORY

if [ -n "$real" ]; then
	debs=${CARGO_TARGET_DIR:-$root/target}/package
	is_up_to_date "$debs/waifuctl_${version}_amd64.deb" || "$root/node/package/build.sh" "$debs" > /dev/null
else
	debs=$work/debs
	"$root/node/package/build.sh" --dev "$debs" > /dev/null
fi
for package in waifud waifuctl; do
	deb=$debs/${package}_${version}_amd64.deb
	dpkg-deb --raw-extract "$deb" "$work/$package"
	if [ -n "$real" ]; then cp "$deb" "$payload/$package.deb"; else pack $package "$payload"; fi
done

# A QEMU without a machine is the switch between the two cables and Ceph.
start_ceph() {
	local port switch=(qemu-system-x86_64 -machine none -nodefaults -display none -daemonize)
	for port in 1 2; do
		switch+=(-netdev "dgram,id=p$port,local.type=unix,local.path=$work/port$port,remote.type=unix,remote.path=$work/n$port")
	done
	switch+=(-netdev 'tap,id=p3,ifname=tap,script=no,downscript=no')
	for port in 1 2 3; do switch+=(-netdev "hubport,id=h$port,hubid=0,netdev=p$port"); done
	# Both end with their namespaces, when this script does.
	coproc unshare --net --pid --fork --kill-child --mount-proc sh -ec "${switch[*]} && ip link set lo up && ip link set tap up
		ip address add 192.0.2.9/24 dev tap && $here/ceph.sh $work/ceph 192.0.2.9 && echo && cat"
	read -r <&"${COPROC[0]}"
	grep -E '^(\[global|fsid|mon host)' "$work/ceph/ceph.conf" > "$payload/ceph.conf"
	cp "$work/ceph/ceph.client.waifud.keyring" "$payload"
}

if [[ $1 == *+* ]]; then
	far_ends=(n2 n1)
	cpus=${WAIFUD_MACHINE_CPU:-}
	if [ "${2:-}" = ceph ]; then
		start_ceph
		far_ends=(port1 port2)
	fi
	cp -r "$payload" "$work/second" && touch "$work/second/is-second"
	WAIFUD_MACHINE_CPU=${cpus#*+} WAIFUD_MACHINE_SHELL=${WAIFUD_MACHINE_SHELL:+$WAIFUD_MACHINE_SHELL.2} \
		WAIFUD_MACHINE_WIRE="$work/n2 $work/${far_ends[1]}" "$here/machine.sh" "${1#*+}" "$work/second" > "$work/second.log" &
	WAIFUD_MACHINE_CPU=${cpus%+*} WAIFUD_MACHINE_WIRE="$work/n1 $work/${far_ends[0]}" "$here/machine.sh" "${1%+*}" "$payload" || failed=1
	wait $! || { cat "$work/second.log" && failed=1; }
	exit "${failed:-0}"
fi
# The packages of the last release are ours with its programs, units and configuration, which saves building them.
if [[ ($# = 1 && $1 != *-devices) || " $* " == *" upgrade "* ]]; then
	programs=$("$here/released.sh")
	released() { git -C "$root" show "${programs##*/}:$1"; } # FILE
	find "$work/waifud" \( -name 'waifud-reader*' -o -name 'waifud-mount*' -o -name 'waifud-drives*' -o -name 'waifud-update*' \) -delete
	find "$work/waifud" -name '*.service' | while read -r unit; do released "node/package/${unit##*/}" > "$unit"; done
	released node/docs/waifud.example.toml | sed 's/^# \(socket_group = \)/\1/' > "$work/waifud/etc/waifud/waifud.toml"
	mkdir "$payload/released"
	for package in waifud waifuctl; do
		strip -o "$work/$package/usr/bin/$package" "$programs/$package"
		sed -i "s/^Version: .*/Version: $(released Cargo.toml | version_in)/" "$work/$package/DEBIAN/control"
		pack $package "$payload/released"
	done
fi
"$here/machine.sh" "$1" "$payload"
