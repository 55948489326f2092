#!/usr/bin/env bash
# Sourced by the scripts *-walk.sh, which run the commands of a page of the manual on three clean Debian 12
# machines. They set `page` first.
#
# The machines are systemd-nspawn containers, each with its own systemd, libvirt and address, joined by a bridge in a network
# namespace that ends with the script. The commands are the page's code blocks, selected by heading and number. Everything that
# comes from the internet is prepared in advance.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
name=$(basename "$0" .sh)
self=$here/$name.sh
root=$(realpath "$here/../..")
page=$root/node/docs/${page:?}
release=bookworm
nodes=(n1 n2 n3)
# The packages of a usual Debian installation that the pages rely on.
base=(systemd-sysv dbus iproute2 procps curl openssh-client nftables zstd)

die() { echo "$name: $*" >&2 && exit 1; }
step() { printf '\n[%3d s] %s\n' "$SECONDS" "$*"; }

[ "$EUID" = 0 ] || exec sudo --preserve-env env "PATH=$PATH" "$self" "$@"
PATH=$PATH:/usr/sbin:/sbin
for tool in mmdebstrap systemd-nspawn; do
	command -v "$tool" > /dev/null || die "$tool is missing; run tests/lab/install.sh --for test"
done
work=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")/lab/$name

address() { echo "192.0.2.1${1#n}"; } # NODE

# The code block number N below a heading of the page.
block() { # HEADING N
	local text
	text=$(awk -v heading="## $1" -v wanted="$2" '
		/^## / { within = $0 == heading; next }
		within && /^ *```/ { inside = !inside; seen += inside; next }
		within && inside && seen == wanted { sub(/^  /, ""); print }' "$page")
	[ -n "$text" ] || die "the page has no block $2 below \"$1\""
	echo "$text"
}

# Runs commands on a machine, printing each, and stops at the first failure.
on() { # NODE COMMANDS
	local leader
	leader=$(pgrep --parent "$(cat "$work/$1.pid")" | head -n 1)
	nsenter --target "$leader" --all --wdns=/root env --ignore-environment HOME=/root TERM=dumb LANG=C.UTF-8 \
		PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin bash -xeuo pipefail -c "$2" < /dev/null
}

until_true() { # SECONDS COMMAND...
	local end=$((SECONDS + $1))
	until "${@:2}" > /dev/null 2>&1; do [ "$SECONDS" -lt "$end" ] || die "timed out: ${*:2}"; sleep 0.5; done
}

members() { [ "$(on "$1" 'waifuctl node list -o name' 2> /dev/null | wc -l)" = "$2" ]; } # NODE COUNT
status() { on "$1" 'waifuctl list --columns name,status' 2> /dev/null | grep -q "^$2.$3"; } # NODE VM STATUS

# A block that the page gives for n2, with the name and the address of another node.
as_node() { sed "s/n2/$1/; s/192\.0\.2\.12/$(address "$1")/"; } # NODE

# Puts the two packages into $work/debs: those of DEBS, or packages of the programs that the tests run.
prepare_packages() { # [DEBS]
	rm -rf "$work" && mkdir -p "$work/debs" && chmod 755 "$work"
	trap 'rm -rf "$work"' EXIT
	if [ -n "${1:-}" ]; then
		cp "$1"/waifud_*.deb "$1"/waifuctl_*.deb "$work/debs"
	else
		"$here/../../node/package/build.sh" --dev "$work/debs" > /dev/null && rm -f "$work"/debs/{waifud-witness_,terraform-}*
	fi
}

# Makes a Debian whose apt has downloaded the dependencies of our packages, and these further packages.
prepare_debian() { # [PACKAGE...]
	step "a Debian"
	apt-config dump | grep -E '^Acquire::(https?|Retries|AllowInsecure)' > "$work/apt.conf" || true
	"$here/debian-sources.sh" > "$work/sources.list"
	mmdebstrap --quiet --variant=apt --skip=check/empty,cleanup/apt --include="$(IFS=, && echo "${base[*]}")" \
		--aptopt="$work/apt.conf" --aptopt='APT::Install-Recommends "false"' \
		--customize-hook='mkdir "$1/root/debs"' --customize-hook="copy-in $(echo "$work"/debs/*.deb) /root/debs" \
		--customize-hook="chroot \"\$1\" sh -c 'apt-get install --yes --download-only /root/debs/*.deb $* && rm -r /root/debs'" \
		"$release" "$work/debian" "$work/sources.list" > "$work/log" 2>&1 || { tail -n 40 "$work/log" >&2 && die "mmdebstrap failed"; }
	# Answers prompts with yes. Recommended packages are not available here.
	printf 'APT::Get::Assume-Yes "true";\nAPT::Install-Recommends "false";\n' > "$work/debian/etc/apt/apt.conf.d/90answers"
}

# Runs the script again with the argument `walk`. New namespaces keep the machine's own network and processes separate.
walk() { unshare --net --mount --pid --fork --kill-child --mount-proc "$self" walk; }

booted() { on "$1" 'systemctl is-system-running | grep -E "running|degraded"; ip address show host0 | grep "192.0.2"'; } # NODE

switch_on() { # NODE
	SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 systemd-nspawn --timezone=off --quiet --directory="$work/$1" --machine="walk-$$-$1" --hostname="$1" \
		--register=no --keep-unit --network-bridge=walk0 --link-journal=no --capability=all --bind=/dev/net/tun \
		--bind="$work/nas:/mnt/nas" --boot \
		< /dev/null > "$work/$1.console" 2>&1 &
	echo $! > "$work/$1.pid"
}

# The exit status of systemd-nspawn after a reboot is 133.
goes_off() { # NODE STATUS
	local pid status=0
	pid=$(< "$work/$1.pid")
	timeout 300 tail --pid="$pid" --follow /dev/null || { on n3 'waifuctl cluster status' && die "$1 stays on"; }
	wait "$pid" || status=$?
	[ $status = "$2" ] || die "$1 has ended with $status"
}

print_logs() {
	local node
	for node in "${nodes[@]}"; do
		echo "--- $node"
		on "$node" 'systemctl --failed --no-pager; journalctl --no-pager --priority notice --lines 25; journalctl --no-pager --unit waifud --lines 25' 2> /dev/null || true
	done
}

# Boots the machines, with the packages in /root and a shared /mnt/nas. Their logs are printed if the script ends before `finish`.
start_machines() {
	local node machine
	step "three machines"
	mkdir "$work/nas"
	ip link set lo up
	ip link add walk0 type bridge && ip link set walk0 up
	for node in "${nodes[@]}"; do
		machine=$work/$node
		cp --archive --reflink=auto "$work/debian" "$machine"
		rm -f "$machine/etc/machine-id" && chroot "$machine" systemd-machine-id-setup > /dev/null 2>&1
		echo "$node" > "$machine/etc/hostname"
		printf '127.0.0.1 localhost\n%s %s\n' "$(address "$node")" "$node" > "$machine/etc/hosts"
		printf '[Match]\nName=host0\n[Network]\nAddress=%s/24\nGateway=192.0.2.254\n' "$(address "$node")" \
			> "$machine/etc/systemd/network/10-host0.network"
		systemctl --quiet --root="$machine" enable systemd-networkd
		cp "$work"/debs/*.deb "$machine/root/"
		mkdir -p "$machine/mnt/nas"
		switch_on "$node"
	done
	for node in "${nodes[@]}"; do until_true 120 booted "$node"; done
	trap print_logs EXIT
}

# Runs commands on all machines at once, and prints the output only after a failure.
on_all() { # COMMANDS
	local node
	local -A running
	for node in "${nodes[@]}"; do
		on "$node" "$1" > "$work/$node.log" 2>&1 &
		running[$node]=$!
	done
	for node in "${nodes[@]}"; do wait "${running[$node]}" || { tail -n 40 "$work/$node.log" && exit 1; }; done
}

finish() { step "done" && trap - EXIT; }
