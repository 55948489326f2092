#!/usr/bin/env bash
# bench.sh [ARGS]: installs the benchmark's dependencies, builds optimised programs, runs the benchmark and prints its tables.
# ARGS are passed to waifud-bench: --only writes,records,guests,hardware,backups,images,metadata,names,mesh selects parts.
#
#   bench.sh            takes up to an hour and needs an otherwise idle machine
#   bench.sh --smoke    takes one or two minutes with the tests' programs: checks that the benchmark works
#
# boringtun-cli, which Debian does not package, is measured too if it is installed: cargo install boringtun-cli.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
cd "$here/../.."

tests/lab/install.sh --for bench
tests/lab/tiny-image.sh > /dev/null
if [[ " $* " = *" --smoke "* ]]; then
	programs=$(tests/lab/build.sh)
	cargo build --quiet --locked --workspace --bin waifud-bench
else
	tests/lab/build.sh --panel
	cargo build --quiet --locked --release --workspace --exclude waifud-features --bins
	programs=${CARGO_TARGET_DIR:-target}/release
fi
if [ "$EUID" = 0 ]; then exec "$programs/waifud-bench" "$@"; fi
exec sudo --preserve-env "$programs/waifud-bench" "$@"
