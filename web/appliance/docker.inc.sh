# shellcheck shell=dash disable=SC2154,SC3040
# The part of `app` that handles Docker's daemon: its API, its settings, and the gate in front of its ports.

call() { curl --silent --show-error --fail --globoff --max-time "${patience:-600}" --unix-socket /run/docker.sock "$@"; }
api() { # PATH...
	local path
	for path; do shift && set -- "$@" "http://docker$path"; done
	call "$@"
}
post() { call --output /dev/null --header 'Content-Type: application/json' --data "${2:-}" "http://docker$1"; }

# Compose 2.26 begins each line of a log with a terminal's code for erasing it, whatever its options are.
unerased() { awk '{ sub(/^\033\[2K/, ""); print; fflush() }'; }

await_docker() {
	local deadline=$(($(date +%s) + 240))
	until [ -S /run/docker.sock ] && patience=30 api /_ping > /dev/null 2>&1; do
		# Nobody repeats a boot that has given up.
		[ "$verb" = boot ] || [ "$verb" = revive ] || [ "$(date +%s)" -lt $deadline ] || fail 'Docker has not started in the VM' 'waifuctl logs NAME'
		sleep 0.5
	done
}

# The rule comes before Docker's address translation, and in a table that Docker does not touch.
close_gate() {
	local ssh='tcp dport 22 accept'
	[ ! -e /run/app/no-sshd ] || ssh=
	nft -f - <<- RULES
		table inet app_gate
		flush table inet app_gate
		table inet app_gate {
			chain gate {
				type filter hook prerouting priority mangle
				iif lo accept
				meta iifkind "bridge" accept
				ct direction reply accept
				udp dport { 68, 546 } accept
				$ssh
				meta l4proto tcp reject with tcp reset
				meta l4proto udp reject
			}
		}
	RULES
}
open_gate() { nft 'table inet app_gate; delete table inet app_gate'; }

yield_ssh() {
	local process
	if [ -e $stack ] && [ "$(query stack takes_ssh $stack)" = true ]; then
		touch /run/app/no-sshd
		# A container may have a process of that name too.
		for process in $(pidof sshd); do
			[ "$(readlink "/proc/$process/ns/mnt")" != "$(readlink /proc/self/ns/mnt)" ] || kill "$process"
		done
	else
		rm -f /run/app/no-sshd
	fi
}

daemon_settings() { # STACK REGISTRIES
	local mtu
	mtu=$(cat /sys/class/net/e*/mtu 2> /dev/null | sort -n | sed -n 1p) || mtu=1500
	query daemon -n --slurpfile stack "$1" --slurpfile registries "$2" --arg routes "$(ip -4 route)" --argjson mtu "$mtu" \
		'daemon($stack[0].networks // []; $routes; $mtu; $registries[0] // {})'
}

write_logins() { # REGISTRIES
	mkdir -p "$DOCKER_CONFIG"
	query daemon -s 'add // {} | client' "$1" | save "$DOCKER_CONFIG/config.json"
	rm -rf /etc/docker/certs.d
	query daemon -r write_certificates "$1" | sh -e
}

# Docker reloads its registries on SIGHUP. Other settings need a restart, so with containers they wait for the next boot.
configure() { # STACK REGISTRIES
	local process tries=0 fixed='del(.["insecure-registries"])'
	await_docker
	write_logins "$2"
	daemon_settings "$@" > "$tmp/daemon.json"
	! cmp -s "$tmp/daemon.json" /etc/docker/daemon.json || return 0
	process=$(cat /run/docker.pid)
	if [ "$(jq "$fixed" "$tmp/daemon.json")" != "$(jq "$fixed" /etc/docker/daemon.json)" ] && [ "$(api '/containers/json?all=1')" = '[]' ]; then
		cp "$tmp/daemon.json" /run/app/next-daemon.json
		kill "$process"
		while [ -e "/proc/$process" ]; do sleep 0.5; done
		await_docker
		return
	fi
	save /etc/docker/daemon.json < "$tmp/daemon.json"
	kill -HUP "$process"
	until api /info | jq -e --slurpfile wanted /etc/docker/daemon.json \
		'$wanted[0]["insecure-registries"] - [.RegistryConfig.IndexConfigs[] | select(.Secure | not).Name] == []' > /dev/null; do
		[ $((tries += 1)) -lt 60 ] || fail 'Docker has not accepted the insecure registries' 'check their names'
		sleep 0.5
	done
}

dockerd() {
	mkdir -p /etc/docker
	yield_ssh
	[ ! -e $state/mark ] || close_gate
	if [ -e /run/app/next-daemon.json ]; then
		mv /run/app/next-daemon.json "$tmp/daemon.json"
	else
		daemon_settings "$(stored stack.json)" "$(stored registries.json)" > "$tmp/daemon.json"
	fi
	# A full disk must not keep Docker from starting.
	cmp -s "$tmp/daemon.json" /etc/docker/daemon.json || cat "$tmp/daemon.json" > /etc/docker/daemon.json
	# When Docker starts again, it starts only the containers that have a restart policy.
	[ ! -e /run/app/dockerd ] || [ ! -e $stack ] || ("$0" revive > /dev/null 3>&- &)
	: > /run/app/dockerd
	rm -rf "$tmp"
	exec /usr/sbin/dockerd 3>&-
}

run() { # IMAGE [OPTION...] -- COMMAND...
	local image=$1 argument
	shift
	await_docker
	for argument; do
		shift
		if [ "$argument" = -- ] && [ -n "$image" ]; then argument=$image image=; fi
		set -- "$@" "$argument"
	done
	rm -rf "$tmp"
	exec docker run --rm --interactive --volume /root:/root "$@" ${image:+"$image"} >&3 3>&-
}
