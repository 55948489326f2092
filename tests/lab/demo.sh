#!/usr/bin/env bash
# demo.sh: a cluster of three nodes on this machine, with a VM in it.
#
#   demo.sh up             install packages, build, start three hosts, create a cluster, a template and a VM (can be repeated)
#   demo.sh on HOST CMD... run a command on a host, for instance: demo.sh on n2 waifuctl list
#   demo.sh kill HOST      kill waifud on a host, like a crash
#   demo.sh start HOST     start waifud again
#   demo.sh status         show what is running
#   demo.sh down           stop and remove everything
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
self=$here/$(basename "${BASH_SOURCE[0]}")
lab=/run/waifud-lab/demo
nodes=(n1 n2 n3)
page=http://192.0.2.3:8080/
programs=${CARGO_TARGET_DIR:-$here/../../target}/demo

die() { echo "demo: $*" >&2 && exit 1; }
step() { printf '\n[%3d s] %s\n' "$SECONDS" "$*"; }

# Only the hosts need root. The build runs as the current user.
hosts() { if [ "$EUID" = 0 ]; then "$here/hosts.sh" "$@"; else sudo "$here/hosts.sh" "$@"; fi; }

on() { # HOST CMD...
	# nsenter inherits an ignored SIGINT, so it survives Ctrl-C; the command gets the signal and can print its last output.
	hosts exec "$1" env --default-signal=INT --chdir="$PWD" PATH="$(realpath "$programs"):$PATH" "${@:2}"
}

await() { # SECONDS WHAT CMD...
	local deadline=$((SECONDS + $1))
	until "${@:3}" > /dev/null 2>&1; do
		[ "$SECONDS" -lt "$deadline" ] ||
			die "timed out after $1 s waiting for $2; the logs are $lab/n*/waifud.log. To remove everything and begin again: $self down; $self up"
		sleep 0.2
	done
}

answers() { on "$1" waifuctl cluster status; }
knows_all_nodes() { [ "$(on "$1" waifuctl node list --output name | wc -l)" = ${#nodes[@]} ]; }
is_member() { on "$1" test -d /var/lib/waifud/cluster; }
runs() { on "$1" sh -c 'grep -qx waifud "/proc/$(cat /run/waifud/demo.pid)/comm"' 2> /dev/null; }

# Does what a service manager does on a real host.
start() { # HOST
	runs "$1" || on "$1" sh -c 'setsid waifud run >> "$0" 2>&1 < /dev/null & echo $! > /run/waifud/demo.pid' "$lab/$1/waifud.log"
	await 30 "waifud on $1" answers "$1"
}

has_ended() { ! runs "$1"; }

kill_waifud() { # HOST
	runs "$1" || die "waifud does not run on $1"
	on "$1" sh -c 'kill -KILL "$(cat /run/waifud/demo.pid)"'
	await 30 "waifud on $1 to end" has_ended "$1"
}

make_cluster() {
	local first=${nodes[0]} node
	is_member "$first" || on "$first" waifud init --name "$first" --advertise 192.0.2.1:7443
	start "$first"
	for node in "${nodes[@]:1}"; do
		is_member "$node" ||
			on "$first" waifuctl cluster token create | on "$node" waifud join --name "$node" --advertise "192.0.2.${node#n}:7443" -
		start "$node"
	done
	for node in "${nodes[@]}"; do await 30 "$node to know all nodes" knows_all_nodes "$node"; done
}

# Huge pages save the compiler a few percent of its time. The flags leave out work that a demonstration does not need.
compile() {
	MALLOC_CONF=thp:always RUSTFLAGS='--cap-lints allow -C force-unwind-tables=no -C strip=symbols' \
		cargo build --quiet --locked --manifest-path "$here/../../Cargo.toml" --profile demo \
		--package waifud-node --package waifuctl --bin waifud --bin waifuctl
}

up() {
	step "packages"
	"$here/install.sh" --for demo
	step "build (3 to 10 minutes the first time), a guest image from Debian's kernel and busybox, and ${#nodes[@]} hosts"
	local image helper
	# Otherwise root would create it, for the hosts.
	mkdir -p "$here/../../target"
	"$here/build.sh" --panel &
	helper=$!
	hosts up ${#nodes[@]}
	wait $helper
	# The end of the build leaves a core free.
	exec 3< <(nice -n 19 "$here/tiny-image.sh")
	compile
	read -r image <&3 || die "could not make the guest image"
	exec 3<&-
	step "a cluster: init on n1, join on the others"
	make_cluster
	step "a template and a VM, created through n1"
	on n1 waifuctl template list --output name | grep -qx tiny || on n1 waifuctl template add tiny --file "$image"
	if on n1 waifuctl show web-1 > /dev/null 2>&1; then
		on n1 waifuctl start web-1
	else
		on n1 waifuctl create --name web-1 --template tiny --memory 256M --memory-max 256M
	fi
	step "the nodes and the VM, seen from n2"
	on n2 waifuctl node list --output table
	on n2 waifuctl show web-1 --output table
	step "a forward, and the guest's web page, fetched from the LAN: $page"
	on n2 waifuctl net forward add web-1 8080:80
	await 60 "the guest" hosts exec lan curl --silent --fail --max-time 2 "$page"
	hosts exec lan curl --silent --fail "$page"
	step "done"
	next
}

next() {
	local sudo=
	[ "$EUID" = 0 ] || sudo='sudo '
	cat <<-TEXT

		Use any node         $self on n3 waifuctl list
		Open the console     $self on n2 waifuctl console web-1
		                     Enter opens a shell, Ctrl-] leaves. This small guest has no SSH server; with a real image, use waifuctl ssh.
		Open the panel       $sudo$(realpath "$programs")/waifuctl --host unix:$lab/n2/run/waifud/api.sock panel
		Kill waifud on n1    $self kill n1
		                     The other two nodes continue. VMs on n1 keep running and are listed with the age of their last known state.
		Start it again       $self start n1
		                     These hosts have no systemd: use these two where a message names systemctl.
		Remove everything    $self down
	TEXT
}

status() {
	hosts status || return
	local node asked=
	for node in "${nodes[@]}"; do
		if runs "$node"; then echo "waifud runs on $node" && asked=$node; else echo "waifud does not run on $node"; fi
	done
	[ -z "$asked" ] || on "$asked" waifuctl cluster status
}

known() { # HOST
	[[ " ${nodes[*]} " == *" $1 "* ]] || die "which host? ${nodes[*]}"
	[ -e $lab ] || die "the hosts do not run. Start them: $self up"
}

case "${1:-}" in
up) up ;;
down) hosts down ;;
on)
	known "${2:-}"
	[ $# -gt 2 ] || die "which command? For instance: $self on $2 waifuctl list"
	trap '' INT && on "${@:2}"
	;;
kill) known "${2:-}" && kill_waifud "$2" ;;
start) known "${2:-}" && start "$2" ;;
status) status ;;
*) sed -n '2,/^set -/s/^# \{0,1\}//p' "$self" >&2 && exit 2 ;;
esac
