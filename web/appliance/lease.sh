#!/bin/sh
# udhcpc and udhcpc6 call this script with the event as $1 and the lease in the environment.
# It records each lease in /run/appliance/lease.CARD, and links that of the cluster's card as /run/appliance/cluster.
# shellcheck disable=SC2154
cd /run/appliance || exit

case ${FAMILY:-}$1 in
6bound | 6renew) ip address replace "$ipv6/128" dev "$interface" ;;
deconfig)
	ip -4 address flush dev "$interface"
	rm -f "lease.$interface"
	;;
bound | renew)
	ifconfig "$interface" "$ip" netmask "$subnet" mtu "${mtu:-1500}"
	# As in other guests, the default route of a LAN wins.
	case ${staticroutes:-} in *169.254.169.254/32*) metric=200 ;; *) metric=$((50 + $(cat "/sys/class/net/$interface/ifindex") % 100)) ;; esac
	# Pairs of destination and gateway. If the server sends them, the router option must be ignored (RFC 3442).
	# shellcheck disable=SC2086
	set -- ${staticroutes:-${router:+0.0.0.0/0 ${router%% *}}}
	while [ $# -ge 2 ]; do
		case $2 in
		0.0.0.0) ip route replace "$1" dev "$interface" metric $metric ;;
		*) ip route replace "$1" via "$2" dev "$interface" metric $metric ;;
		esac
		shift 2
	done
	{
		echo "# host ${hostname:-}"
		[ -z "${search:-${domain:-}}" ] || echo "search ${search:-$domain}"
		for server in ${dns:-}; do echo "nameserver $server"; done
		for server in ${ntpsrv:-}; do echo "# time $server"; done
	} > "new.$interface"
	[ $metric != 200 ] || ln -sf "lease.$interface" cluster
	# Only the cluster's name server knows the other VMs.
	if [ $metric = 200 ] || [ ! -e cluster ]; then grep -v '^#' "new.$interface" > /run/resolv.conf; fi
	mv "new.$interface" "lease.$interface"
	if [ $metric = 200 ] && [ ! -e "card.$interface/pid6" ] && [ -e /proc/sys/net/ipv6 ]; then
		# Docker may turn on forwarding, which would end the routes that the kernel has learnt.
		echo 2 > "/proc/sys/net/ipv6/conf/$interface/accept_ra"
		echo 64 > "/proc/sys/net/ipv6/conf/$interface/accept_ra_rt_info_max_plen"
		FAMILY=6 udhcpc6 -f -i "$interface" -s "$0" -p "$PWD/card.$interface/pid6" -T 1 -t 3 -A 20 < /dev/null > /dev/null 2>&1 &
	fi
	;;
esac
