#!/usr/bin/env bash
# pools.sh [--quick | --bench | --guest]: runs the contract suite of the pools on XFS and btrfs, and on ZFS in a guest. `cargo test`
# runs it on the file system of /tmp. Uses sudo if it is not run as root.
#
#   --quick    on ZFS, leave out the five tests that take minutes each on an emulated CPU
#   --bench    measure the creation of a disk instead
#   --guest    run waifud and a VM inside the guest with ZFS instead (zfs/walk.sh)
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
cd "$here/../.."
as_root=
[ "$EUID" = 0 ] || as_root=sudo

work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
mkdir "$work/payload" "$work/mount"

if [ "${1:-}" = --guest ]; then
	programs=$("$here/build.sh")
	ln -s "$programs"/{waifud,waifuctl} "$PWD"/node/package/{*.service,zfs.conf} "$here"/zfs/{init,walk.sh} "$work/payload"
	$as_root "$here/zfs-host.sh" "$work/payload"
	exit
fi

program=$(cargo test --quiet --locked --workspace --lib --no-run --message-format=json |
	jq --raw-output 'select(.target.name? == "waifud_storage" and .executable != null) | .executable')
cp "$program" "$work/payload/storage"

files='tests::suite tests::crashes tests::trees'
zfs='--include-ignored tests::suite tests::crashes tests::zfs tests::import::all_formats'
slow=(merge_below_two_branches move_leaves_one_whole_disk restore_is_continued snapshots_are_deleted_in_any_order
	two_hundred_clones)
case "${1:-}" in
--bench) files='--ignored --nocapture tests::bench' && zfs=$files ;;
--quick)
	zfs+=$(printf ' --skip %s' "${slow[@]}")
	echo "pools: left out on ZFS, run them without --quick: ${slow[*]}"
	;;
esac

for kind in xfs btrfs; do
	echo "pools: $kind"
	truncate --size=1G "$work/$kind"
	# The mount and its loop device end with the namespace.
	$as_root unshare --mount sh -ec "mkfs.$kind -q $work/$kind > /dev/null && mount -o loop $work/$kind $work/mount &&
		WAIFUD_TEST_POOL=$work/mount $work/payload/storage $files"
done

echo "pools: zfs"
cp "$here/zfs/prepare.sh" "$work/payload"
printf '#!/bin/sh -e\n./prepare.sh\nWAIFUD_TEST_POOL=tank ./storage --color=never %s\n' "$zfs" > "$work/payload/run"
chmod 755 "$work/payload/run"
$as_root "$here/zfs-host.sh" "$work/payload"
