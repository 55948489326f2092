#!/usr/bin/env bash
# Sourced by the scripts of the lab that run tests, in the repository's top directory.
set -euo pipefail

# More threads than CPUs, because most tests wait for guests and hosts.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((2 * $(nproc)))}

# Tests create hosts from namespaces, which needs root. For other users, cargo runs without sudo and only the test programs run with
# it. These variables change one call:
#
#   crate=NAME       tests only this crate, and builds only what it needs (see tests/features)
#   within=COMMAND   runs the test programs through this command
#   needs_root=no    runs them without sudo
cargo_test() { # ARGUMENT...
	local runner=${within:-env} selection=(--workspace)
	[ -z "${crate:-}" ] || selection=(--package "$crate" --package waifud-features)
	[ -z "${WAIFUD_ATTEMPT:-}" ] || runner+=" $PWD/tests/lab/attempt.sh"
	[[ $EUID = 0 || ${needs_root:-} = no ]] || runner="sudo --preserve-env env PATH=$PATH $runner"
	CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER=$runner cargo test "${selection[@]}" --locked --no-fail-fast "$@"
}

# Cargo succeeds if a filter matches nothing.
ran_no_test() { grep -q '^test result:' "$1" && ! grep -qE '^test result: .* [1-9][0-9]* (passed|failed)' "$1"; } # LOG
