#!/bin/sh
# service NAME: starts one of the services in inittab, once what it needs is there. They log to /run/messages.
#
# `prepare` reads the metadata and then closes its address for the whole guest, because a container can do all that a process of
# the guest can do in its network. Docker starts only after that.
# shellcheck shell=dash
export HOME=/root
state=/run/appliance
metadata=169.254.169.254

# `ready` is a FIFO, which blocks until `prepare` opens it, and then a file. Polling would cost as much CPU time as the boot.
await_ready() { : < $state/ready; }

announce_ready() {
	exec 3<> $state/ready
	: > $state/ready.new
	mv $state/ready.new $state/ready
	echo "$(hostname) is up after $(cut -d' ' -f1 /proc/uptime) s. Logs are in /run/messages."
	sleep 1
}

# When memory runs out, the kernel must kill a container, and neither the agent nor Docker.
protect() { echo -500 > /proc/self/oom_score_adj; }

# Replaces this shell, so that init sees the end of the program itself.
logged() { # NAME COMMAND...
	pipe=$state/log.$1
	rm -f "$pipe" && mkfifo "$pipe"
	logger -t "$1" < "$pipe" &
	shift
	exec "$@" > "$pipe" 2>&1 < /dev/null
}

# The cluster's lease is enough, because a LAN may have no DHCP server.
has_network() {
	[ ! -e $state/cluster ] || return 0
	[ -e $state/settled ] || return 1
	for card in "$state"/card.*; do [ ! -e "$card" ] || [ -e "$state/lease.${card##*/card.}" ] || return 1; done
}

get() { wget -q -T 3 -O - --header "X-aws-ec2-metadata-token: $token" "http://$metadata/latest/meta-data/$1"; }

# These are EC2's documents, because a VM with `--imds v2` gets no others.
read_metadata() {
	token=$(curl -fsS -m 3 -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 60' "http://$metadata/latest/api/token") || return
	name=$(get local-hostname) && index=$(get '') || return
	keys=''
	case $index in *public-keys*) keys=$(get public-keys/) || return ;; esac
	for number in $(echo "$keys" | cut -d= -f1); do get "public-keys/$number/openssh-key" && echo || return; done > $state/keys
	cmp -s $state/keys /etc/ssh/metadata_keys || cp $state/keys /etc/ssh/metadata_keys
}

# The route makes connections fail at once. The filter is on the card, where it also sees raw sockets and ipvlan networks. It reads
# the frame itself, because the sender chooses what the kernel believes about it.
close() { # CARD
	nft -f - <<-END
		table netdev metadata {
			chain $1 {
				type filter hook egress device "$1" priority 0
				@ll,96,16 0x0800 @ll,240,32 0xa9fea9fe drop
				@ll,96,16 { 0x8100, 0x88a8 } @ll,116,12 0 drop
			}
		}
	END
}

prepare() {
	for _ in $(seq 150); do has_network && break || sleep 0.2; done
	has_network || echo "No DHCP server has answered. The app starts without an address."
	if [ -e $state/cluster ]; then
		for _ in 1 2 3 4 5; do read_metadata && break || sleep 1; done
	fi
	[ -n "${name:-}" ] || name=$(cat $state/cluster "$state"/lease.* 2> /dev/null | sed -n 's/^# host \(..*\)/\1/p' | head -n 1)
	name=${name%%.*}
	hostname "${name:-app}"
	printf '127.0.0.1 localhost\n127.0.1.1 %s\n::1 localhost\n' "${name:-app}" > /run/hosts

	: > $state/closed
	ip route add prohibit $metadata/32
	for card in "$state"/card.*; do
		[ ! -e "$card" ] || close "${card##*/card.}" || { echo "Docker does not start: the metadata service could not be closed." && return 1; }
	done
	for _ in $(seq 50); do [ -e $state/settled ] && break || sleep 0.2; done
	announce_ready
}

# A guest's cache never returns to its host by itself, and Compose and each pull leave hundreds of MiB there. The idle
# daemons need less than this limit.
trim() {
	group=/sys/fs/cgroup/system
	await_ready
	used=0
	while sleep 20; do
		# Only after a quiet time. On a slow CPU, a program that loses its pages every 20 seconds never ends.
		before=$used used=$(sed -n 's/^usage_usec //p' $group/cpu.stat)
		[ $((used - before)) -lt 2000000 ] || continue
		[ -e /run/app/booted ] && flock -n /run/app/lock true || continue
		cached=$(sed -n 's/^file //p' $group/memory.stat)
		[ "$cached" -gt $((64 * 1048576)) ] || continue
		# The write fails if there was less to free.
		echo "$cached" 2> /dev/null > $group/memory.reclaim
		# The balloon reports only whole blocks of 2 MiB.
		echo 1 > /proc/sys/vm/compact_memory
	done
}

case $1 in
prepare) prepare ;;
trim) trim ;;
close) close "$2" ;;
agent)
	until port=$(grep -lsx org.qemu.guest_agent.0 /sys/class/virtio-ports/*/name); do sleep 1; done
	port=${port%/name}
	protect
	logged agent qemu-ga --statedir /run --path "/dev/${port##*/}"
	;;
containerd)
	# dockerd could start it too, but only after its own start, and gives up after 15 seconds on a busy host.
	protect
	# Containers inherit this limit.
	ulimit -n 1048576
	printf '%s\n' 'version = 2' 'disabled_plugins = ["io.containerd.grpc.v1.cri"]' > $state/containerd.toml
	logged containerd containerd --config $state/containerd.toml --log-level warn
	;;
dockerd)
	await_ready
	until [ -e /run/containerd/containerd.sock ]; do sleep 0.2; done
	ulimit -n 1048576
	protect
	logged dockerd /usr/bin/app dockerd
	;;
app)
	await_ready
	logged app /usr/bin/app boot
	;;
sshd)
	await_ready
	key=/etc/ssh/ssh_host_ed25519_key
	[ -s $key ] || { rm -f $key $key.pub && ssh-keygen -q -t ed25519 -N '' -f $key && sync $key; } || exec sleep 60
	while [ -e /run/app/no-sshd ]; do sleep 2; done
	exec /usr/sbin/sshd -D -f /dev/null -h $key -o PasswordAuthentication=no -o KbdInteractiveAuthentication=no \
		-o 'AuthorizedKeysFile /etc/ssh/metadata_keys .ssh/authorized_keys' -o 'Subsystem sftp internal-sftp'
	;;
chronyd)
	await_ready
	{
		sed -n 's/^# time \(.*\)/server \1 iburst/p' "$state"/lease.* 2> /dev/null
		# The clock may jump at any time, because it stands still while the VM is paused.
		printf '%s\n' 'pool 2.debian.pool.ntp.org iburst' 'makestep 1 -1' 'cmdport 0' 'bindcmdaddress /' 'pidfile /run/chronyd.pid'
	} > $state/chrony.conf
	exec /usr/sbin/chronyd -n -u nobody -f $state/chrony.conf
	;;
*) echo "There is no service $1." >&2 && exit 2 ;;
esac
