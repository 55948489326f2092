#!/usr/bin/env bash
# bridge-walk.sh [RELEASE-PROGRAM-ADDRESS...]: follows "Making a bridge" of node/docs/network.md over SSH on clean machines
# (walk.sh): first with a mistake, then without. Root. The default is all of {bookworm,trixie}-{ifupdown,networkd}-{dhcp,static}.
#
# The script replaces the card's name, shortens the timer, and edits the files where the page says so. It needs no waifud.
set -euo pipefail

page=network.md
# shellcheck source=walk.sh
. "$(dirname "${BASH_SOURCE[0]}")/walk.sh"
nodes=(n1)
machine=$work/n1
router=192.0.2.254

# Makes a Debian with its default DHCP client. apt has downloaded bridge-utils.
prepare_release() { # RELEASE
	local client=dhcpcd-base
	[ "$1" != bookworm ] || client=isc-dhcp-client
	step "a Debian $1"
	apt-config dump | grep -E '^Acquire::(https?|Retries|AllowInsecure)' > "$work/apt.conf" || true
	"$here/debian-sources.sh" | sed "s/ bookworm/ $1/" > "$work/sources.list"
	mmdebstrap --variant=apt --skip=check/empty,cleanup/apt --aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io \
		--include="systemd-sysv,udev,dbus,iproute2,procps,openssh-server,busybox,ifupdown,$client" \
		--customize-hook='chroot "$1" apt-get install --yes --download-only bridge-utils' \
		"$1" "$work/$1" "$work/sources.list" > "$work/log" 2>&1 || { tail -n 40 "$work/log" >&2 && die "mmdebstrap failed"; }
	install -D "$work/key.pub" "$work/$1/root/.ssh/authorized_keys"
	# udev gives new bridges a MAC address of its own, as on a real host. It does not start in a container by default.
	printf '[Unit]\nConditionPathIsReadWrite=\n' | install -D -m 644 /dev/stdin "$work/$1/etc/systemd/system/systemd-udevd.service.d/walk.conf"
}

if [ "${1:-}" != walk ]; then
	"$here/install.sh" --for test
	[ $# -gt 0 ] || set -- {bookworm,trixie}-{ifupdown,networkd}-{dhcp,static}
	rm -rf "$work" && mkdir -p "$work/nas" && chmod 755 "$work"
	trap 'rm -rf "$work"' EXIT
	echo "$@" > "$work/cases"
	ssh-keygen -q -t ed25519 -N "" -f "$work/key"
	for case in "$@"; do [ -d "$work/${case%%-*}" ] || prepare_release "${case%%-*}"; done
	walk
	exit
fi

sed -n '/^### Making a bridge$/,/^###\? /p' "$page" |
	sed 's/^####/##/; s/enp1s0/host0/g; s/--on-active=5min/--on-active=20s --timer-property=AccuracySec=1s/' > "$work/section.md"
page=$work/section.md

login() { # COMMANDS
	ssh -n -F none -i "$work/key" -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error \
		-o ConnectTimeout=2 -o ServerAliveInterval=2 "root@$host" "set -e; $1"
}
has_address() { on n1 "ip -4 -oneline address show $1 | grep 192.0.2"; } # INTERFACE
answers_on() { # INTERFACE
	login "[ \"\$(ip -4 -oneline address | awk '/ 192.0.2/ { print \$2 }')\" = $1 ]; ip route show default | grep 'via $router dev $1'"
}
locked_out() { ! login true; }

# What the LAN knows the host by: its MAC address, and its lease with the client's id.
identity() { login "cat /sys/class/net/$1/address" && awk -v host="$host" '$3 == host { print $2, $5 }' "$work/leases"; } # INTERFACE

same_host_on() { # INTERFACE
	until_true 120 answers_on "$1"
	[ "$(identity "$1")" = "$known_as" ] || die "the host was $known_as, and is $(identity "$1")"
	# Without a client, the address would stay only until the lease ends.
	[ "$program-$addressing" != ifupdown-dhcp ] || login "pgrep --full '^(/sbin/)?dh(client|cpcd).* $1' > /dev/null" || die "no DHCP client on $1"
}

switch_off() { kill "$(cat "$work/n1.pid")" && wait "$(cat "$work/n1.pid")"; }

ifupdown_stock() {
	printf 'auto lo\niface lo inet loopback\n\nallow-hotplug host0\niface host0 inet %s\n' "$addressing" > "$machine/etc/network/interfaces"
	[ "$addressing" = dhcp ] || printf '    address %s/24\n    gateway %s\n' "$(address n1)" $router >> "$machine/etc/network/interfaces"
	# A container has no device units and no event for its card, so the unit for hotplug starts at boot.
	sed '/\.device/d' "$machine/lib/systemd/system/ifup@.service" > "$machine/etc/systemd/system/ifup@.service"
	ln -s ../ifup@.service "$machine/etc/systemd/system/multi-user.target.wants/ifup@host0.service"
}

ifupdown_edit() {
	block "$heading" 2 | sed "s/dhcp/$addressing/" > "$work/lines"
	sed -i -e "/^iface host0/r $work/lines" -e '/host0/d' "$machine/etc/network/interfaces.new"
}

static_lines="Address=$(address n1)/24\nGateway=$router"

networkd_stock() {
	local file=$machine/etc/systemd/network/10-host0.network
	# The IAID of a real card follows from its name, which a bridge does not share. That of a veth follows from its MAC address.
	printf '[Match]\nName=host0\n[Network]\nDHCP=ipv4\n[DHCPv4]\nIAID=123456789\n' > "$file"
	[ "$addressing" = dhcp ] || sed -i "s,^DHCP=ipv4,$static_lines," "$file"
	systemctl --quiet --root="$machine" enable systemd-networkd
}

networkd_edit() { [ "$addressing" = dhcp ] || login "sed -i 's,^DHCP=ipv4,$static_lines,' /run/systemd/network/00-br0.network"; }

# Follows the page up to the change, which may break the connection.
try() { # MISTAKE
	login "$(block "$heading" 1)" > "$work/log" 2>&1 || { cat "$work/log" && exit 1; }
	"${program}_edit"
	login "$1"
	login "$(block "$heading" "$change")" || [ $? = 255 ]
}

ip link set lo up
ip link add walk0 address 02:00:00:00:00:fe type bridge && ip link set walk0 up
ip address add "$router/24" dev walk0
dnsmasq --conf-file=/dev/null --port=0 --interface=walk0 --dhcp-range=192.0.2.100,192.0.2.199 --no-ping \
	--dhcp-leasefile="$work/leases" --pid-file= --log-facility="$work/dnsmasq.log"
trap print_logs EXIT

# One after the other, because the containers share their control groups, and their units have the same names.
for case in $(< "$work/cases"); do
	IFS=- read -r release program addressing <<< "$case"
	case $program in
	ifupdown) heading="With ifupdown" change=3 mistake="sed -i 's/ports host0/ports host1/' /etc/network/interfaces.new" ;;
	networkd) heading="With systemd-networkd" change=2 mistake="sed -i 's/=br0/=br1/' /run/systemd/network/00-br0.network" ;;
	*) die "ifupdown or networkd?" ;;
	esac

	step "$case"
	rm -rf "$machine" && cp --archive --reflink=auto "$work/$release" "$machine"
	rm -f "$machine/etc/machine-id" && chroot "$machine" systemd-machine-id-setup > /dev/null 2>&1
	mkdir "$machine/mnt/nas"
	"${program}_stock"
	switch_on n1
	until_true 60 has_address host0
	host=$(has_address host0 2> /dev/null | grep -oP 'inet \K[0-9.]+')
	until_true 30 answers_on host0
	login 'systemctl --quiet is-active systemd-udevd' || die "udev does not run"
	known_as=$(identity host0)
	echo "$host $known_as" | xargs

	step "a mistake locks us out, and the timer undoes it"
	try "$mistake"
	until_true 15 locked_out
	same_host_on host0
	until_true 30 login '[ ! -e /sys/class/net/br0 ]; [ -z "$(systemctl list-units --all --quiet "undo-bridge.*")" ]'

	step "the host answers on the bridge"
	try true
	until_true 20 answers_on br0
	login "$(block "$heading" $((change + 1))); [ -z \"\$(systemctl list-timers --all --quiet undo-bridge.timer)\" ]"
	same_host_on br0

	step "a port gets an address from the LAN"
	# A bridge without a MAC address of its own would take this low one.
	login 'ip link add port address 00:00:00:00:00:01 type veth peer name guest; ip link set port master br0 up; ip link set guest up
		busybox udhcpc -i guest -n -q -s /bin/true' 2>&1 | grep "obtained from $router"
	same_host_on br0

	step "the bridge is there after a reboot"
	switch_off && switch_on n1
	same_host_on br0
	switch_off
done
finish
