#!/usr/bin/env bash
# bench.sh [ARGS]: installs the benchmark's dependencies, builds optimised programs, runs the benchmark and prints its tables.
# ARGS are passed to waifud-bench: --only writes,records,guests,backups,images,metadata,names,mesh selects parts.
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
