#!/usr/bin/env bash
# bench.sh [ARGS]: installs the benchmark's dependencies, builds optimised programs, runs the benchmark and prints its tables.
# ARGS are passed to waifud-bench: --only writes,records,guests,images,metadata,names,mesh selects parts.
# Backups beside restic are an example of their crate. They run first, unless parts are selected; --only backup runs them alone.
#
#   bench.sh            takes some minutes and needs an otherwise idle machine
#   bench.sh --smoke    takes one or two minutes with the tests' programs: checks that the benchmark works
#
# boringtun-cli, which Debian does not package, is measured too if it is installed: cargo install boringtun-cli.
# WAIFUD_BENCH_PROFILE=release measures the shipped build, which takes some minutes longer to compile.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
cd "$here/../.."

profile=${WAIFUD_BENCH_PROFILE:-fast}
[[ " $* " != *" --smoke "* ]] || profile=dev

tests/lab/install.sh --for bench
if [[ " $* " == *" --only backup "* || " $* " != *" --only"* ]]; then
	if [ "$profile" = dev ]; then
		# With the whole workspace, so that the dependencies have the features that the tests were built with.
		cargo build --quiet --locked --workspace --example beside_restic
		"${CARGO_TARGET_DIR:-target}/debug/examples/beside_restic" --smoke
	else
		cargo run --quiet --locked --profile "$profile" --package waifud-backup --example beside_restic
	fi
	[[ " $* " != *" --only backup "* ]] || exit 0
fi
tests/lab/tiny-image.sh > /dev/null
if [ "$profile" = dev ]; then
	programs=$(tests/lab/build.sh)
else
	tests/lab/build.sh --panel
	cargo build --quiet --locked --profile "$profile" --workspace --bins
	programs=${CARGO_TARGET_DIR:-target}/$profile
fi
if [ "$EUID" = 0 ]; then exec "$programs/waifud-bench" "$@"; fi
exec sudo --preserve-env "$programs/waifud-bench" "$@"
