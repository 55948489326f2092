#!/usr/bin/env bash
# hosts.sh: several hosts on one machine, for demonstrations and tests. Root.
#
#   hosts.sh up N                  start N hosts, n1 to nN, and return (does nothing if they run already)
#   hosts.sh down                  stop the hosts and remove their files
#   hosts.sh exec HOST CMD...      run a command in a host, or in `lan`, the network between them
#   hosts.sh status                show which hosts run
#   hosts.sh run N                 like up, but in the foreground until standard input ends
#
#   --name NAME   the lab's name (default demo); several labs can run at once, isolated from each other
#   --plain       hosts without a libvirtd
#
#      n1 192.0.2.1     n2 192.0.2.2     n3 192.0.2.3      each host has its own network, mounts, processes and host name
#      └─eth0           └─eth0           └─eth0
#        └───────────┬────┴────────────────┘
#      lan         lan0 192.0.2.254, and 198.51.100.1 as an address outside
#
# A host consists only of namespaces and exists as long as its first process. When that process ends, the kernel removes the
# host with its guests, mounts and interfaces. The process dies with this script, so nothing is left behind however the
# script ends. The machine's own network is not changed; the addresses are reserved for documentation (RFC 5737) and exist
# only inside the lab.
#
# Each host has its own directories of libvirt and waifud under /etc, /var and /run. From outside, they are below
# /run/waifud-lab/NAME/HOST (a link to target/lab/hosts, short enough for socket paths).
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
self=$here/$(basename "${BASH_SOURCE[0]}")
name=demo
plain=

# The directories that each host has for itself. run/dbus is among them because libvirt would otherwise ask the machine's
# firewall, over D-Bus, to open ports.
private=(etc/libvirt etc/waifud run/dbus run/libvirt run/tailscale run/waifud
	var/cache/libvirt var/lib/libvirt var/lib/tailscale var/lib/waifud var/log/libvirt)

# What libvirtd has learnt about QEMU. Each new host would start QEMU several times to learn it again. libvirtd checks
# whether these files are still valid.
capabilities=var/cache/libvirt/qemu/capabilities
. "$here/cache.sh"
known_capabilities=$cache/capabilities

# Matches the command line of a `run` process.
supervises='hosts.sh run '

die() { echo "hosts: $*" >&2 && exit 1; }

as_root() { [ "$EUID" = 0 ] || die "namespaces need root; try: sudo $self ..."; }

# Runs a command in the namespaces whose holder is recorded in $lab/WHO/holder. The holder is outside the process namespace
# that it created for its children, hence pid_for_children.
enter() { # WHO CMD...
	local holder namespaces
	# During an exec, a process has no command line for a moment.
	holder=$(holder_of "$1") || holder=$(sleep 0.1 && holder_of "$1") || die "$1 does not run in lab $name; see hosts.sh up"
	namespaces=(--net --mount --uts --pid="/proc/$holder/ns/pid_for_children" --wd=/)
	[ "$1" != lan ] || namespaces=(--net)
	nsenter --target "$holder" "${namespaces[@]}" "${@:2}"
}

# The process recorded in FILE, if it still runs.
recorded() { # FILE COMMAND_LINE_PATTERN
	local pid
	pid=$(cat "$1" 2> /dev/null) && runs "$pid" "$2" && echo "$pid"
}

# Whether the process runs and has the expected command line. Process ids are reused, so a file left after a power loss may
# name an unrelated process.
runs() { tr '\0' ' ' 2> /dev/null < "/proc/$1/cmdline" | grep -Eq "$2"; } # PID COMMAND_LINE_PATTERN

holder_of() { recorded "$lab/$1/holder" '^(unshare|setpriv) |^sleep infinity'; }

supervisor() { recorded "$lab/pid" "$supervises"; }

running() { [ -f "$lab/ready" ] && supervisor > /dev/null; }

# Starts a process that holds new namespaces and dies with this script.
hold() { # WHO UNSHARE_OPTION... -- CMD...
	mkdir -p "$lab/$1"
	setpriv --pdeathsig KILL unshare "${@:2}" < /dev/null &
	echo $! > "$lab/$1/holder"
}

await() { # SECONDS WHAT CMD...
	local deadline=$((SECONDS + $1))
	until "${@:3}" > /dev/null 2>&1; do
		[ "$SECONDS" -lt "$deadline" ] || die "$2 did not come up in $1 s; see $lab"
		sleep 0.05
	done
}

# True once the holder has left this script's network namespace. Before its exec, the holder cannot be identified.
apart() { # WHO
	local holder
	holder=$(holder_of "$1") && [ "$(readlink "/proc/$holder/ns/net")" != "$(readlink /proc/$$/ns/net)" ]
}

start_lan() {
	hold lan --net -- sleep infinity
	await 60 "the network" apart lan
	enter lan sh -euc '
		ip link set lo up
		ip address add 198.51.100.1/32 dev lo
		ip link add lan0 type bridge stp_state 0 forward_delay 0
		ip address add 192.0.2.254/24 dev lan0
		ip link set lan0 up'
}

start_host() { # INDEX
	local host=n$1 path
	for path in "${private[@]}"; do mkdir -p "$lab/$host/$path"; done
	# Each host resolves its own name locally; otherwise, programs would wait for the machine's resolver.
	printf '127.0.0.1 localhost\n192.0.2.%d %s\n' "$1" "$host" > "$lab/$host/etc/hosts"
	: > "$lab/$host/etc/resolv.conf"
	libvirt_settings "$lab/$host/etc/libvirt"
	if [ -z "$plain" ] && [ -d "$known_capabilities" ]; then
		mkdir -p "$lab/$host/$capabilities" && cp -a "$known_capabilities/." "$lab/$host/$capabilities"
	fi
	hold "$host" --net --mount --uts --pid --fork --kill-child --mount-proc -- \
		bash "$self" first-process "$host" "$(realpath "$lab/$host")"
	await 60 "$host" test -f "$lab/$host/up"
	# The veth pair is created inside the lab's network, so that it never appears in the machine's own.
	enter lan ip link add "$host" type veth peer name eth0 netns "$(holder_of "$host")"
	enter lan ip link set "$host" master lan0 up
	enter "$host" sh -euc "
		ip link set lo up
		ip address add 192.0.2.$1/24 dev eth0
		ip link set eth0 up
		ip route add default via 192.0.2.254"
}

# Configures a libvirtd that needs no systemd, cgroups or helper daemons. Each host has a copy, because its UUID differs.
libvirt_settings() { # DIRECTORY
	[ -z "$plain" ] && [ ! -f "$1/libvirtd.conf" ] || return 0
	cp -a /etc/libvirt/. "$1/"
	rm -f "$1"/qemu/networks/autostart/*
	echo "host_uuid = \"$(cat /proc/sys/kernel/random/uuid)\"" >> "$1/libvirtd.conf"
	printf '%s\n' 'user = "root"' 'group = "root"' 'security_driver = "none"' 'cgroup_controllers = []' \
		'namespaces = []' 'remember_owner = 0' 'stdio_handler = "file"' > "$1/qemu.conf"
}

# The first process of a host: mounts the host's own directories, then reaps orphaned processes, as bash does when it is
# process 1.
first_process() { # HOST ROOT
	local path
	mount --make-rprivate /
	hostname "$1"
	# /sys shows the network namespace of the process that mounted it.
	umount --lazy /sys && mount -t sysfs sysfs /sys
	for path in "${private[@]}"; do mkdir -p "/$path" && mount --bind "$2/$path" "/$path"; done
	for path in etc/hosts etc/resolv.conf; do [ ! -e "/$path" ] || mount --bind "$2/$path" "/$path"; done
	# It would reach this machine's systemd, which waifuctl cluster reboot must never do.
	printf '#!/bin/sh\necho "a host of the lab has no systemd" >&2\nexit 1\n' > "$2/systemctl" && chmod +x "$2/systemctl"
	! path=$(command -v systemctl) || mount --bind "$2/systemctl" "$path"
	: > "$2/up"
	# A simulated power loss kills every process but this one, so `sleep` must be restarted.
	while :; do
		sleep infinity &
		wait $! || true
	done
}

libvirtd_answers() { enter "$1" timeout 60 virsh --quiet --connect qemu:///system version; }

# Another lab that ends at the same time may remove the links' directory between the two commands.
link_to() { mkdir -p "$(dirname "$lab")" && ln -sfn "$1" "$lab"; }

run() { # HOSTS
	as_root
	[[ $1 =~ ^[1-9][0-9]{0,2}$ && $1 -le 250 ]] || die "how many hosts? 1 to 250"
	! running || die "$name runs already"
	discard
	local data=$here/../../target/lab/hosts/$name
	mkdir -p "$data"
	data=$(realpath "$data")
	await 60 "the link $lab" link_to "$data"
	trap discard EXIT
	trap 'exit 143' TERM
	trap 'exit 130' INT
	echo $$ > "$lab/pid"
	start_lan
	for ((i = 1; i <= $1; i++)); do start_host "$i"; done
	if [ -z "$plain" ]; then
		for ((i = 1; i <= $1; i++)); do enter "n$i" libvirtd --daemon --pid-file /run/libvirt/libvirtd.pid; done
		for ((i = 1; i <= $1; i++)); do await 60 "libvirtd of n$i" libvirtd_answers "n$i"; done
	fi
	: > "$lab/ready"
	echo ready
	while read -r _; do :; done
}

# Stops the hosts, then removes their files. A running host would write new ones.
discard() {
	trap - EXIT
	[ -L "$lab" ] || return 0
	local directory pid
	for directory in "$lab"/*/; do
		pid=$(holder_of "$(basename "$directory")") || continue
		kill -KILL "$pid" 2> /dev/null || true
		await 60 "the end of $directory" not holder_of "$(basename "$directory")"
	done
	# The known ones are outdated after each installation of a part of QEMU. This fails if there are none.
	cp --archive --update "$lab/n1/$capabilities/." "$known_capabilities" 2> /dev/null || true
	rm -rf "$(realpath "$lab")" "$lab"
	rmdir "$(dirname "$lab")" 2> /dev/null || true # other labs may use it
}

not() { ! "$@"; }

up() { # HOSTS
	if running; then return 0; fi
	as_root
	local log fifo
	log=$(mktemp) fifo=$(mktemp -u)
	# A standard input that never ends, because the reader holds the writing end too.
	mkfifo "$fifo" && exec 3<> "$fifo" && rm "$fifo"
	setsid "$self" run "$1" --name "$name" ${plain:+--plain} <&3 3<&- > "$log" 2>&1 &
	exec 3<&-
	until running; do
		[ -d "/proc/$!" ] || { cat "$log" >&2 && rm "$log" && die "could not start the hosts"; }
		sleep 0.1
	done
	rm "$log"
}

down() {
	as_root
	local pid
	if pid=$(supervisor); then
		kill -TERM "$pid"
		await 60 "the end of process $pid" not runs "$pid" "$supervises"
	fi
	discard
}

status() {
	running || { echo "$name does not run" && return 3; }
	local host
	for host in "$lab"/n*/; do echo "$(basename "$host") runs, its files are under $host"; done
}

verb=${1:-}
[ $# = 0 ] || shift
if [ "$verb" = first-process ]; then first_process "$@" && exit; fi
positional=()
while [ $# -gt 0 ]; do
	case "$1" in
	--name) name=$2 && shift 2 ;;
	--plain) plain=1 && shift ;;
	*)
		positional+=("$1") && shift
		# The remaining arguments belong to the command.
		[ "$verb" != exec ] || break
		;;
	esac
done
positional+=("$@")
[[ $name =~ ^[a-z0-9-]{1,32}$ ]] || die "a lab's name must consist of lower-case letters, digits and dashes"
lab=/run/waifud-lab/$name
case "$verb" in
up) up "${positional[0]:-}" ;;
run) run "${positional[0]:-}" ;;
down) down ;;
status) status ;;
exec) [ ${#positional[@]} -ge 2 ] || die "exec HOST CMD..." && enter "${positional[@]}" ;;
*) sed -n '2,/^set -/s/^# \{0,1\}//p' "$self" >&2 && exit 2 ;;
esac
