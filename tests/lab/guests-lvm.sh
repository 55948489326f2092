#!/usr/bin/env bash
# guests-lvm.sh: shows on a stock Debian 12 with ZFS and lvm2 that the host activates no LVM of a guest, whose disks are block
# devices there. libguestfs depends on lvm2.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
ln -s "$("$here/build.sh")"/{waifud,waifuctl} "$here"/../../node/package/63-waifud.rules "$work"
ln -s "$here/debian/systemd-init" "$work/init"
ln -s "$here/zfs/guests-lvm.sh" "$work/run"
(cd "$work" && apt-get -qq -o APT::Sandbox::User=root download lvm2 dmeventd dmsetup lib{aio1,edit2,lvm2cmd2.03,devmapper{,-event}1.02.1})
"$here/machine.sh" zfs "$work"
