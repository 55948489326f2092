#!/usr/bin/env bash
# Sourced by `run` and `pair`: how it executes steps, and how it looks at a VM without asking waifud.
set -euo pipefail

# The machine's seconds. Those of bash would jump with the clock.
uptime() { local now _ && IFS=. read -r now _ < /proc/uptime && echo "$now"; }

# Runs a command line, and shows its output if there is a second argument. It fails if AppArmor has denied anything meanwhile.
# After a failure, it ends the run with what may explain it.
step() {
	local began output status
	began=$(uptime)
	set +e
	output=$(exec 2>&1 < /dev/null && set -e && shopt -s inherit_errexit && eval "$1")
	status=$?
	set -e
	if [ $status = 0 ] && ! denials; then
		printf '%4d s  %s\n' $(($(uptime) - began)) "$1"
		[ -z "${2:-}" ] || echo "        $output"
		return
	fi
	printf 'FAILED  %s\n%s\n' "$1" "$output"
	denials || true
	journalctl --no-pager --lines=15 --output=cat --unit=waifud --unit=libvirtd
	exit 1
}

# Prints the denials since the last call, and fails if there are none. Ceph's library does without OpenSSL's settings, which
# libvirt 9.0 denies to it.
denials() {
	journalctl --quiet --output=cat --cursor-file=/root/cursor _TRANSPORT=audit _TRANSPORT=kernel | grep 'apparmor="DENIED"' |
		grep -v 'name="/etc/ssl/openssl.cnf"'
}

eventually() {
	local deadline=$((SECONDS + 300))
	until eval "$1" > /dev/null 2>&1; do
		[ $SECONDS -lt $deadline ] || { echo "timed out: $1" && return 1; }
		sleep 2
	done
}

not() { ! "$@"; }
has() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; } # TEXT COMMAND...
ctl() { waifuctl --yes --timeout 5m "$@"; }

id_of() { ctl show "$1" -o json | sed -n 's/^  "id": "\(.*\)",$/\1/p'; }
booted() { ctl wait "$1" --for running && eventually "has login: ctl logs $1"; }

# The rest is about the VM `a`. A restore gives it another id.
remember_id() { id_of a > /root/id; }
domain() { virsh --quiet "$1" "$(< /root/id)" "${@:2}"; }
process() { cat "/run/libvirt/qemu/$(< /root/id).pid"; }
rules() { cat "/etc/apparmor.d/libvirt/libvirt-$(< /root/id).files"; }
files() { find /var/lib/waifud/volumes /srv/vms -maxdepth 1 -name "$(< /root/id)*.qcow2" | wc -l; }
has_files() { [ "$(files)" = "$1" ]; }
merged() { eventually "has_files $1"; } # FILES

# Lets the guest's QEMU write a byte into a block of its own, of all disks. AppArmor checks that as it does the guest's writes.
write() { # BYTE ["OFFSET LENGTH"]
	local device
	for device in $(domain qemu-monitor-command --hmp 'info block' | grep -A1 -E '\(qcow2\)|/dev/zvol/|"rbd"' | grep -o '/machine/.*/virtio-backend'); do
		domain qemu-monitor-command --hmp "qemu-io -d $device \"write -f -P $1 ${2:-$((1024 + $1 * 64))k 512}\""
	done > /dev/null
}

# Checks that all disks have these bytes.
holds() { # BYTE...
	local disk byte reads=()
	for byte; do reads+=(-c "read -q -P $byte $((1024 + byte * 64))k 512"); done
	domain domblklist | grep -oE '/.*\.qcow2|/dev/zvol/.*|vms/waifud-.*' | sed 's/^vms.*/rbd:&:id=waifud/' > /root/disks
	while read -r disk; do qemu-io -r -U "${reads[@]}" "$disk" || return; done < /root/disks
}

# The guest may not write to the image below its disk, nor read a file that is not its own.
confined() {
	has '(enforce)' cat "/proc/$(process)/attr/current"
	not has /var/lib/waifud/images/ domain dumpxml || has 'deny "/var/lib/waifud/images/' rules
	has 'Permission denied' domain qemu-monitor-command \
		'{"execute":"blockdev-add","arguments":{"driver":"file","node-name":"x","read-only":true,"filename":"/opt/payload/sector.qcow2"}}'
	eventually 'has /opt/payload/sector.qcow2 denials'
}

# The machine has no KVM and no other node, not everything has a backup, and the guest does not use its network.
doctor_is_content() {
	ctl doctor > /root/findings || true
	grep -qP '\tlibvirt\twell\t' /root/findings || { cat /root/findings && false; }
	not grep -vP '\twell\t|\t(kvm|backup coverage)\twarning\t|\t(clock|nodes|mesh)\tunknown\t|does not answer at its address' /root/findings
}
