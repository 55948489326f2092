#!/usr/bin/env bash
# upgrade.sh [TEST...]: upgrades clusters from the last release to this version, node by node, with real builds of both.
#
# In one cluster, two nodes are off meanwhile and return with the old version. In another one a guest runs, with snapshots,
# backups and schedules, and the nodes go back to the old version once. In a third, a guest moves between the versions. The stored
# states of all releases go through the last one, and so do backups of them.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/lab/cargo.sh
tests/lab/build.sh > /dev/null
[ $# != 0 ] || set -- mixed:: releases::
WAIFUD_RELEASED=$(tests/lab/released.sh)
export WAIFUD_RELEASED
cargo_test --test daemons --test guests -- --ignored "$@"
