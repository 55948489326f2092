#!/usr/bin/env bash
# reboot-walk.sh [DEBS]: runs the commands of node/docs/rebooting.md on two hosts and a witness (walk.sh), while a guest runs. Root.
#
# The daemons run in their packaged unit, and reboot their machines by the default command. NUT's dummy driver stands in for a UPS.
set -euo pipefail

page=rebooting.md
# shellcheck source=walk.sh
. "$(dirname "${BASH_SOURCE[0]}")/walk.sh"

if [ "${1:-}" != walk ]; then
	prepare_packages "$@"
	prepare_debian nut-server
	cp "$("$here/tiny-image.sh")" "$work/debian/root/tiny.qcow2"
	walk
	exit
fi

start_machines
on_all 'apt-get install ./*.deb'
on n1 'waifud init --name n1 --advertise 192.0.2.11:7443; systemctl enable --now waifud; waifuctl cluster token create --uses 2 > token'
for node in n2 n3; do
	cp "$work/n1/root/token" "$work/$node/root/"
	on $node "waifud join --name $node --token-file token $([ $node = n2 ] || echo --witness); systemctl enable --now waifud"
done
until_true 60 members n1 3
on n1 'waifuctl template add tiny --file tiny.qcow2; waifuctl create -t tiny -n web-1 -m 256M -N n1 --no-wait'
serves() { on n1 'curl --silent --fail --max-time 2 "http://$(waifuctl ip web-1)/"'; }
until_true 120 serves

step "Rebooting in turn"
on n1 "$(block "Rebooting in turn" 1 | sed 's/reboot$/& --yes --no-wait/')"
for node in "${nodes[@]}"; do
	goes_off "$node" 133
	step "$node reboots"
	switch_on "$node"
done
has_ended() { on n1 'waifuctl cluster status > status && ! grep -E "reboot|silent" status'; }
until_true 120 has_ended
until_true 30 serves
on n1 'waifuctl history web-1 | tee history; [ "$(grep -c switched history)" = 2 ]; ! grep -E "stopped|crashed" history'

step "With a UPS"
on n1 'apt-get install nut-server > /dev/null 2>&1; systemctl stop nut.target; cd /etc/nut
	echo MODE=standalone > nut.conf
	echo "ups.status: OL" > ups.dev
	printf "[ups]\ndriver = dummy-ups\nport = ups.dev\n" > ups.conf
	printf "[monitor]\npassword = walk\nupsmon primary\n" > upsd.users
	echo "MONITOR ups@localhost 1 monitor walk primary" > upsmon.conf'
block "Shutting down" 2 >> "$work/n1/etc/nut/upsmon.conf"
block "Shutting down" 3 > "$work/n1/etc/nut/cluster-shutdown"
on n1 'upsdrvctl start; systemctl restart nut-server nut-monitor; echo "ups.status: OB LB" > /etc/nut/ups.dev'
for node in "${nodes[@]}"; do goes_off "$node" 0; done
echo MODE=none > "$work/n1/etc/nut/nut.conf"
for node in "${nodes[@]}"; do switch_on "$node"; done
until_true 180 serves
on n1 'waifuctl events | grep shutdown; waifuctl history web-1 > history; [ "$(grep -c switched history)" = 2 ]'

finish
