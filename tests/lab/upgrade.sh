#!/usr/bin/env bash
# upgrade.sh [COMMIT...]: upgrades clusters from each released version to this one, node by node, with real builds of both.
#
# In one cluster, two nodes are off meanwhile and return with the old version. In another one a guest runs, with snapshots,
# backups and schedules, and the nodes go back to the old version once. In a third, a guest moves between the versions.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/lab/cargo.sh
tests/lab/build.sh > /dev/null
[ $# != 0 ] || set -- tests/released/*
for release; do
	echo "upgrade: from ${release##*/}"
	WAIFUD_RELEASED=$(tests/lab/released.sh "${release##*/}")
	export WAIFUD_RELEASED
	cargo_test --test daemons --test guests -- --ignored mixed:: releases::
done
