#!/usr/bin/env bash
# test.sh [ARGS]: installs the tests' dependencies, builds, and runs all tests. ARGS are passed to cargo test.
#
# Tests with real daemons create hosts from namespaces, which needs root. For other users, cargo runs without sudo and only
# the test programs run with it. contract.sh and pools.sh run at the same time, unless ARGS select tests.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
cd "$here/../.."

tests/lab/install.sh --for test
# Tests would otherwise wait for the images. If building one fails here, the test that needs it tries again and reports why.
if [ $# = 0 ] && [ "$EUID" = 0 ]; then { tests/lab/tiny-image.sh && tests/lab/zfs-image.sh && tests/lab/debian-image.sh; } > /dev/null 2>&1 & fi
tests/lab/build.sh --panel
[ $# != 0 ] || cargo test --workspace --locked --no-run --quiet
tests/lab/build.sh > /dev/null
if [ "$EUID" != 0 ]; then
	sudo --validate
	export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER="sudo --preserve-env env PATH=$PATH"
fi

# More threads than CPUs, because most tests wait for guests and hosts.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((2 * $(nproc)))}
status=0
beside=()
output=$(mktemp -d)
if [ $# = 0 ]; then
	# These mostly wait for guests, so they run beside the other tests. Their output follows.
	tests/lab/contract.sh > "$output/contract" 2>&1 &
	beside+=($!)
	tests/lab/pools.sh --quick > "$output/pools" 2>&1 &
	beside+=($!)
fi
cargo test --workspace --locked --no-fail-fast "$@" || status=$?
for pid in "${beside[@]}"; do wait "$pid" || status=$?; done
find "$output" -type f -exec cat {} +
rm -r "$output"
exit "$status"
