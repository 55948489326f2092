#!/bin/sh
# udhcpc calls this script with the event as $1 and the lease in the environment.
# It records each lease in /run/appliance/lease.CARD, and links that of the cluster's card as /run/appliance/cluster.
# shellcheck disable=SC2154
cd /run/appliance || exit

case $1 in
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
	;;
esac
