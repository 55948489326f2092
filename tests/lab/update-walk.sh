#!/usr/bin/env bash
# update-walk.sh [DEBS]: runs the commands of node/docs/updates.md on two hosts and a witness (walk.sh), while a guest answers. Root.
#
# A repository in /mnt/nas has a newer waifud, and the package `toy`, which needs a reboot, and fails to install on n2 at first.
# shellcheck disable=SC2016
set -euo pipefail

page=updates.md
# shellcheck source=walk.sh
. "$(dirname "${BASH_SOURCE[0]}")/walk.sh"

toy() { # PACKAGE VERSION DIRECTORY [FIELD]
	local tree=$work/toy
	rm -rf "$tree" && mkdir -p "$tree"/{DEBIAN,etc}
	printf '%s\n' "Package: $1" "Version: $2" 'Architecture: all' 'Maintainer: waifud' 'Description: a test' "${@:4}" > "$tree/DEBIAN/control"
	echo "$2" > "$tree/etc/$1" && echo "/etc/$1" > "$tree/DEBIAN/conffiles"
	printf '#!/bin/sh\n[ -z "$2" ] || { [ ! -e /root/broken ] && touch /run/reboot-required; }\n' > "$tree/DEBIAN/postinst"
	chmod 755 "$tree/DEBIAN/postinst" && dpkg-deb --build "$tree" "$3" > /dev/null
}

index() {
	local deb
	for deb in *.deb; do
		dpkg-deb --field "$deb" | grep .
		printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "$deb" "$(wc -c < "$deb")" "$(sha256sum "$deb")"
	done > Packages
	printf 'Suite: walk-security\nDate: %s\nSHA256:\n %.64s %s Packages\n' "$(date -Ru)" "$(sha256sum Packages)" "$(wc -c < Packages)" > Release
}

if [ "${1:-}" != walk ]; then
	prepare_packages "$@"
	prepare_debian
	cp "$("$here/tiny-image.sh")" "$work/debian/root/tiny.qcow2"
	mkdir "$work/newer"
	for package in toy greedy victim; do toy $package 1 "$work/debs"; done
	toy toy 2 "$work/newer" && toy greedy 2 "$work/newer" 'Conflicts: victim'
	dpkg-deb --raw-extract "$work"/debs/waifud_*.deb "$work/waifud"
	sed -i 's/^Version: .*/&+newer/' "$work/waifud/DEBIAN/control"
	dpkg-deb --build -Znone "$work/waifud" "$work/newer" > /dev/null
	(cd "$work/newer" && index)
	walk
	exit
fi

start_machines
mv "$work"/newer/* "$work/nas"
on_all 'apt-get install ./*.deb; echo mine > /etc/toy
	rm -f /run/reboot-required /etc/apt/sources.list.d/*; echo "deb [trusted=yes] file:/mnt/nas ./" > /etc/apt/sources.list; apt-get update'
on n1 'waifud init --name n1 --advertise 192.0.2.11:7443; systemctl enable --now waifud; waifuctl cluster token create --uses 2 > token'
for node in n2 n3; do
	cp "$work/n1/root/token" "$work/$node/root/"
	on $node "waifud join --name $node --token-file token $([ $node = n2 ] || echo --witness); systemctl enable --now waifud"
done
until_true 60 members n1 3
on n1 'waifuctl template add tiny --file tiny.qcow2; waifuctl create -t tiny -n web-1 -m 256M -N n1 --no-wait'
asks='curl --silent --fail --max-time 5 "http://$(waifuctl ip web-1)/"'
until_true 120 on n1 "$asks"

step "What is pending"
until_true 30 on n3 '[ "$(waifuctl node list | grep -c "2 pending, 2 for security, 1 kept back")" = 3 ]'
on n3 'waifuctl node list; waifuctl node show n1 | grep -A1 "toy waifud" | grep "kept back: greedy"; waifuctl doctor | grep -P "updates\twarning"'

step "At a time"
on n1 "waifuctl cluster update --at 'sun 04:00' --yes; waifuctl cluster status | grep T04:00:00; waifuctl cluster update --cancel"

step "A broken package on n2"
on n2 'touch broken; systemd-run --unit asker sh -c "while sleep 0.2; do curl -sf -m 5 -o /dev/null http://$(waifuctl ip web-1)/; echo \$? >> /root/answers; done"'
on n1 'before=$(systemctl show --value -p MainPID waifud)
	if waifuctl cluster update --yes 2> said; then false; fi; cat said; grep "on n2.*error processing package toy" said; grep "cluster update n2 n3" said
	[ "$(systemctl show --value -p MainPID waifud)" != "$before" ]; dpkg-query -W waifud | grep newer; grep mine /etc/toy; dpkg -s victim > /dev/null'
on n2 'systemctl stop asker; rm broken; sort answers | uniq -c; [ "$(sort -u answers)" = 0 ]'
on n3 'dpkg-query -W toy | grep 1$; waifuctl cluster status | grep "has stopped"'
until_true 30 on n3 'waifuctl node list | grep "^n1.*1 kept back, needs a reboot"'

step "Again, with reboots"
on n1 "$(block "Installing them" 1 | sed 's/needed$/& --yes --no-wait/')"
for node in "${nodes[@]}"; do
	goes_off "$node" 133
	step "$node reboots"
	switch_on "$node"
done
until_true 120 on n1 'waifuctl cluster status > status && ! grep -E "updated|silent|stopped" status'
until_true 30 on n1 "$asks"
on_all 'dpkg-query -W waifud | grep newer; dpkg-query -W toy | grep 2$; grep mine /etc/toy; [ -z "$(dpkg --audit)" ]'
on n1 'waifuctl node list; waifuctl history web-1 | tee history; [ "$(grep -c switched history)" = 2 ]; ! grep -E "stopped|crashed" history'

finish
