#!/usr/bin/env bash
# Sourced by `run` and `pair`: how it executes steps, and how it looks at a VM without asking waifud.
set -euo pipefail

# On a user's machine, the pools and backups are below this directory (this-machine.sh).
top=${WAIFUD_STOCK_TOP:-}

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
# libvirt 9.0 denies to it. On a user's machine, other programs have denials of their own.
denials() {
	journalctl --quiet --output=cat --cursor-file=cursor _TRANSPORT=audit _TRANSPORT=kernel | grep 'apparmor="DENIED"' |
		grep -v 'name="/etc/ssl/openssl.cnf"' | grep -E "${top:+virt|qemu|dnsmasq|waifu}"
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
second_cpu() { echo "$1" > /sys/devices/system/cpu/cpu1/online; } # 0|1

id_of() { ctl show "$1" -o json | sed -n 's/^  "id": "\(.*\)",$/\1/p'; }
booted() { ctl wait "$1" --for running && eventually "has login: ctl logs $1"; }

# The rest is about the VM `a`. A restore gives it another id.
remember_id() { id_of a > id; }
domain() { virsh --quiet "$1" "$(< id)" "${@:2}"; }
process() { cat "/run/libvirt/qemu/$(< id).pid"; }
has_options() { tr '\0' ' ' < "/proc/$(process)/cmdline" | grep -- "$1" > /dev/null; } # PATTERN
echoes() { waifuctl console a <<< "$1" && eventually "has $1 ctl logs a"; } # WORD
rules() { cat "/etc/apparmor.d/libvirt/libvirt-$(< id).files"; }
files() { find "$top"/{var/lib/waifud/volumes,srv/vms} -maxdepth 1 -name "$(< id)*.qcow2" | wc -l; }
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
	domain domblklist | grep -oE '/.*\.qcow2|/dev/zvol/.*|vms/waifud-.*' | sed 's/^vms.*/rbd:&:id=waifud/' > disks
	while read -r disk; do qemu-io -r -U "${reads[@]}" "$disk" || return; done < disks
}

# The guest may not write to the image below its disk, nor read a file that is not its own.
confined() {
	has '(enforce)' cat "/proc/$(process)/attr/current"
	not has /var/lib/waifud/images/ domain dumpxml || has "deny \"$top/var/lib/waifud/images/" rules
	has 'Permission denied' domain qemu-monitor-command \
		'{"execute":"blockdev-add","arguments":{"driver":"file","node-name":"x","read-only":true,"filename":"'"$PWD"'/sector.qcow2"}}'
	eventually "has $PWD/sector.qcow2 denials"
}

# The machine has no KVM and no other node, not everything has a backup, and the guest does not use its network.
doctor_is_content() {
	ctl doctor > findings || true
	grep -qP '\tlibvirt\twell\t' findings || { cat findings && false; }
	# A user's machine may deserve warnings, such as for its firewall.
	[ -z "$top" ] || { not grep -vP '\t(well|warning|unknown)\t' findings; return; }
	not grep -vP '\twell\t|\t(kvm|backup coverage|updates)\twarning\t|\t(clock|nodes|mesh)\tunknown\t|does not answer at its address' findings
}
