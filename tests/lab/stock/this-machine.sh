#!/usr/bin/env bash
# this-machine.sh DIRECTORY: runs the stock checks on this machine, with the packages waifud and waifuctl of that directory, and
# prints a line for "Tested systems" in node/docs/contributing.md. It needs root, amd64, AppArmor, binutils, and what waifud depends on.
#
# It refuses a machine that has VMs, a cluster or any other part of waifud. It installs the two packages, and keeps the state, the
# pools and the backups in the new directory /srv/waifud-check. It removes all that again, also after a failure or Ctrl-C.
# It never sets the clock, reboots or installs an old release.
set -euo pipefail
shopt -s nullglob

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
top=/srv/waifud-check
# The guest with which waifud asks libvirt what this machine can run.
probe=77616966-7564-4000-8000-70726f626500
# Only parts of `run` that keep the promises above.
parts='install access disks copies restore check report'
export LC_ALL=C LIBVIRT_DEFAULT_URI=qemu:///system PATH=$PATH:/usr/sbin:/sbin
umask 022

die() { echo "this-machine: $*" >&2 && exit 1; }
matching() { grep "$@" || [ $? = 1 ]; }

refuse() { # WHAT FUNCTION
	local found
	found=$(set -e && "$2")
	[ -z "$found" ] || die "this machine has $1, so nothing was changed:"$'\n'"$found"
}

# Files and processes come first: a question to libvirt may start its daemon, which then starts VMs.
vms() {
	printf '%s\n' /etc/libvirt/{qemu,lxc,libxl}/*.xml /etc/pve/qemu-server/*.conf /var/lib/incus/virtual-machines/*
	# A process may end before grep reads its name.
	grep -sE '^(qemu-system|qemu-kvm|kvm$|firecracker|cloud-hyper|VBoxHeadless|VirtualBoxVM|vmware-vmx)' /proc/[0-9]*/comm || true
}
domains() { virsh list --all --name; }

packages() { dpkg-query --show --showformat '${Package}\n' | matching -xE 'waifud|waifuctl|waifud-witness'; }
units() { systemctl list-units --plain --no-legend "$@" 'waifud*.service' | cut -d ' ' -f 1; }
installation() {
	printf '%s\n' {/etc,/run,/srv,/var/lib,/etc/systemd/system,/run/systemd/system}/waifud* /usr/{,local/}bin/waifu{d,ctl}*
	packages
	units
	matching ^waifud: /etc/group
}

# Prints the commands that remove waifud's network.
network() {
	virsh net-list --name | sed -n 's/^waifud *$/virsh --quiet net-destroy &/p'
	virsh net-list --name --all --persistent | sed -n 's/^waifud *$/virsh --quiet net-undefine &/p'
	virsh nwfilter-list | sed -n 's/.* \(waifud-guest\) *$/virsh --quiet nwfilter-undefine \1/p'
	nft list tables | sed -n 's/^table [a-z]* waifud$/nft delete &/p'
	iptables-save | sed -nE 's/^-A (DOCKER-USER .*-[io] waifu(br)?0 .*)/iptables -D \1/p'
	ip rule | sed -n 's/^\([0-9]*\):.* lookup 7744\b.*/ip rule delete preference \1 table 7744/p'
	ip -4 route show table all | sed -n 's/.* table 7744\b.*/ip route flush table 7744/p' | uniq
	[ ! -e /sys/class/net/waifu0 ] || echo ip link delete waifu0
}

# The refusals have shown that all of waifud on this machine is from this run. A VM is from it if it uses its directory.
clean_up() {
	local status=$? name words setting
	set +e
	trap '' INT TERM HUP PIPE
	trap 'echo "this-machine: could not clean up: $BASH_COMMAND" >&2; status=1' ERR
	units | matching -xE 'waifud(-check)?.service' | xargs -r -n 1 systemctl stop
	for name in $(domains); do
		[[ $(virsh dumpxml "$name") == *"$top/"* ]] || continue
		[[ $(virsh domstate "$name") == 'shut off' ]] || virsh --quiet destroy "$name"
		[[ $(domains) != *"$name"* ]] || virsh --quiet undefine --nvram "$name"
	done
	for name in /var/log/libvirt/qemu/*.log; do
		[[ $old_logs != *"$name"* ]] && grep -q "$top/" "$name" || continue
		rm -f "$name" "/etc/apparmor.d/libvirt/libvirt-$(basename "$name" .log)"{,.files}
	done
	while read -ra words; do "${words[@]}"; done <<< "$(network)"
	for setting in $settings; do
		[[ ! -e ${setting%:*} || $(< "${setting%:*}") = "${setting##*:}" ]] || echo "${setting##*:}" > "${setting%:*}"
	done
	rm -f /etc/systemd/system/multi-user.target.wants/waifud.service /run/systemd/system/waifud-moves.service
	packages | xargs -r dpkg --purge --force-remove-reinstreq > /dev/null
	# The units for the host's shutdown refuse to stop while they have their files.
	systemctl daemon-reload
	units | xargs -r systemctl stop
	units --failed | xargs -r systemctl reset-failed
	! grep -q ^waifud: /etc/group || groupdel waifud
	rm -rf --one-file-system $top /run/waifud /run/libvirt/network/waifud{,.pid}
	rm -f /var/log/libvirt/qemu/waifud-probe.log /etc/apparmor.d/libvirt/libvirt-$probe{,.files}
	name=$(installation && network)
	[ -z "$name" ] || die "this is left:$name"
	exit $status
}

[[ $# = 1 && -d $1 ]] || { sed -n '2,/^set -/s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2 && exit 2; }
[ "$EUID" = 0 ] || die "run it as root"
daemon=("$1"/waifud_*_amd64.deb)
client=("$1"/waifuctl_*_amd64.deb)
[[ ${#daemon[@]} = 1 && ${#client[@]} = 1 ]] || die "$1 must have one package each of waifud and waifuctl; node/package/build.sh builds them"
for tool in aa-enabled as ld dpkg ip iptables-save nft qemu-img systemd-run virsh; do
	command -v $tool > /dev/null || die "$tool is missing; see \"Tested systems\" in node/docs/install.md"
done
aa-enabled --quiet || die "the checks need AppArmor, which is off"
refuse 'a cluster, or parts of waifud' installation
refuse VMs vms
refuse VMs domains
refuse "the network of a cluster" network

old_logs=$(echo /var/log/libvirt/qemu/*.log)
# A change of ip_forward also changes the two settings after it. The last one exists only with its module.
modprobe nf_conntrack
settings=$(grep -H . /proc/sys/{kernel/printk_ratelimit,net/ipv4/{ip_forward,conf/*/forwarding,conf/all/accept_redirects}} \
	/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal)
mkdir $top
trap clean_up EXIT
trap 'exit 1' INT TERM HUP
cp "$here"/{run,steps.sh} $top
cp "${daemon[0]}" $top/waifud.deb
cp "${client[0]}" $top/waifuctl.deb
"$here/guest.sh" $top
echo "$parts" > $top/parts
cat > $top/waifud.toml << END
node = { data_dir = "$top/var/lib/waifud", listen = "127.0.0.1:7443", disk_reserve = "1G" }
api = { listen = "127.0.0.1:7443" }
network = { tailscale = false }
END
# A service has none of the user's variables and contexts, which could lead waifuctl to a real cluster. Its processes end with it.
systemd-run --quiet --collect --pipe --unit=waifud-check --working-directory=$top \
	--setenv={HOME=$top,WAIFUD_STOCK_TOP=$top,LC_ALL=C.UTF-8,LIBVIRT_DEFAULT_URI=qemu:///system} bash run < /dev/null &
wait $!
