#!/usr/bin/env bash
# only.sh: runs one test, or those of one crate. It builds no other crate's tests, and compiles no dependency again.
#
#   only.sh TEST [-- OPTION...]         the test function with this name; --nocapture shows what it prints
#   only.sh DIRECTORY [ARGUMENT...]     the tests of the crate there, with arguments of cargo test:
#
#   only.sh web
#   only.sh node/vms --lib reconcile::
#   only.sh tests --test guests moves::
set -euo pipefail

[[ ${1:--} != -* ]] || { sed -n '2,/^set -/s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2 && exit 2; }
[ ! -e "$1/Cargo.toml" ] || set -- "$(realpath "$1")" "${@:2}"
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/lab/cargo.sh

run() { # DIRECTORY ARGUMENT...
	local root=no
	case "$*" in
	'tests --test'?tidy* | 'tests --test'?suites*) ;;
	tests | 'tests '*) root=yes; tests/lab/build.sh > /dev/null ;;
	node* | tests/*) root=yes; tests/lab/build.sh --panel ;;
	esac
	crate=$(sed -n '0,/^name = "\(.*\)"/s//\1/p' "$1/Cargo.toml") needs_root=$root cargo_test "${@:2}"
}

run_in() { # FILE TEST ARGUMENT...
	local directory=$1 target=--lib
	until [ -e "$directory/Cargo.toml" ]; do directory=$(dirname "$directory"); done
	[[ ${1#"$directory"/} = src/* ]] || target=--test=$(sed -E 's,^tests/,,; s,[/.].*,,' <<< "${1#"$directory"/}")
	run "$directory" "$target" "${@:2}"
}

log=$(mktemp) && trap 'rm "$log"' EXIT
tests/lab/install.sh --for test
if grep -qsx '\[package]' "$1/Cargo.toml"; then
	run "$(realpath --relative-to=. "$1")" "${@:2}"
elif files=$(git grep --untracked --files-with-matches --fixed-strings "fn ${1##*::}(" -- '*.rs'); then
	for file in $files; do run_in "$file" "$@"; done
else
	echo "only: $1 is neither the whole name of a test nor one of these crates:" >&2
	git ls-files '*/Cargo.toml' | xargs dirname | xargs >&2
	exit 2
fi | tee "$log"
! ran_no_test "$log" || { echo 'only: no test has this name, or it is ignored and needs its suite in tests/lab/suites.sh' >&2 && exit 1; }
