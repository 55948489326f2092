#!/usr/bin/env bash
# pools.sh WHAT: tests the pools where `cargo test` cannot, which uses the file system of /tmp. Uses sudo if it is not run as root.
#
#   files          the contract suite on XFS and btrfs
#   zfs [--quick]  the same on ZFS, in an emulated machine; --quick leaves out the five tests that take minutes each there
#   ceph           the same on a Ceph of its own
#   nfs [KIND]     the fence and a part of that suite on the kernel's NFS server, in an emulated Debian 12 or another machine (nfs-fence)
#   bench          measures the creation of a disk on XFS, btrfs and ZFS
#   guest          waifud and a VM in the machine with ZFS (zfs/walk.sh)
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
cd "$here/../.."
as_root=
[ "$EUID" = 0 ] || as_root='sudo --preserve-env=WAIFUD_ATTEMPT'

[[ ${1:-} = @(files|zfs|ceph|nfs|bench|guest) ]] || { sed -n '2,/^set -/s/^# \{0,1\}//p' "$0" >&2 && exit 2; }
work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
mkdir "$work/payload" "$work/mount"

if [ "$1" = guest ]; then
	programs=$("$here/build.sh")
	ln -s "$programs"/{waifud,waifuctl} "$PWD"/node/package/{*.service,zfs.conf} "$work/payload"
	ln -s "$here/debian/systemd-init" "$work/payload/init"
	ln -s "$here/zfs/walk.sh" "$work/payload/run"
	"$here/machine.sh" zfs "$work/payload"
	exit
fi

program=$(cargo test --quiet --locked --workspace --lib --no-run --message-format=json |
	jq --raw-output 'select(.target.name? == "waifud_storage" and .executable != null) | .executable')
cp "$program" "$work/payload/storage"

if [ "$1" = nfs ]; then
	strip "$work/payload/storage" && strip -o "$work/payload/waifud" "$("$here/build.sh")/waifud"
	cp "$here/attempt.sh" "$work/payload" && cp "$here/nfs-fence" "$work/payload/run"
	"$here/machine.sh" "${2:-bookworm}" "$work/payload"
	exit
fi

if [ "$1" = ceph ]; then
	# Ceph ends with the namespaces.
	$as_root unshare --net --pid --fork --kill-child --mount-proc sh -ec "ip link set lo up && $here/ceph.sh $work/ceph 127.0.0.1
		CEPH_CONF=$work/ceph/ceph.conf WAIFUD_TEST_POOL=rbd:$work/ceph $here/attempt.sh $work/payload/storage \
			tests::suite tests::owners::any tests::exports::any tests::crashes tests::import::all_formats"
	exit
fi

files='tests::suite tests::moves tests::replicas tests::crashes tests::trees tests::exports::any'
zfs='--include-ignored tests::suite tests::moves tests::replicas tests::owners::any tests::exports::any tests::crashes tests::zfs tests::import::all_formats'
slow=(merge_below_two_branches move_leaves_one_whole_disk restore_is_continued snapshots_are_deleted_in_any_order
	two_hundred_clones)
case "$*" in
bench) files='--ignored --nocapture tests::bench' && zfs=$files ;;
'zfs --quick')
	zfs+=$(printf ' --skip %s' "${slow[@]}")
	echo "pools: left out on ZFS, run them without --quick: ${slow[*]}"
	;;
esac

if [ "$1" = files ]; then
	echo "pools: the layout for NFS"
	WAIFUD_TEST_POOL=nfs:$work/mount "$here/attempt.sh" "$work/payload/storage" tests::suite tests::crashes tests::{exports,owners}::any tests::import::all_formats
fi

for kind in xfs btrfs; do
	[ "$1" != zfs ] || break
	echo "pools: $kind"
	truncate --size=1G "$work/$kind"
	# The mount and its loop device end with the namespace.
	$as_root unshare --mount sh -ec "mkfs.$kind -q $work/$kind > /dev/null && mount -o loop $work/$kind $work/mount &&
		WAIFUD_TEST_POOL=$work/mount $here/attempt.sh $work/payload/storage $files"
done

[ "$1" != files ] || exit 0
echo "pools: zfs"
cp "$here"/{attempt.sh,zfs/prepare.sh} "$work/payload"
printf '#!/bin/sh -e\n./prepare.sh\nWAIFUD_TEST_POOL=tank WAIFUD_ATTEMPT="%s" ./attempt.sh ./storage --color=never %s\n' \
	"${WAIFUD_ATTEMPT:-}" "$zfs" > "$work/payload/run"
chmod 755 "$work/payload/run"
"$here/machine.sh" zfs "$work/payload"
