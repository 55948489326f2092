#!/usr/bin/env bash
# build.sh [--panel]: builds the panel, waifud and waifuctl for the tests, and prints the directory of the programs. With --panel,
# it builds only the panel.
#
# With WAIFUD_LAB_BUILT=1 it trusts that the programs were built, and does not wait for cargo's lock.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd -P)
panel=$root/web/panel

# Compares file times, because npm takes seconds even if nothing has changed.
stale() { # RESULT SOURCES...
	[ ! -e "$1" ] || [ -n "$(find "${@:2}" -newer "$1" -print -quit)" ]
}
command -v npm > /dev/null || { echo 'build: the panel needs Node.js 26 with npm: https://nodejs.org' >&2 && exit 1; }
if stale "$panel/node_modules/.package-lock.json" "$panel/package-lock.json"; then
	npm --prefix "$panel" ci --ignore-scripts --no-audit --no-fund --loglevel=error >&2
fi
if [ ! -e "$panel/dist/index.html" ] || stale "$panel/dist" "$panel/src" "$panel/build.mjs" "$panel/package-lock.json"; then
	npm --prefix "$panel" run --silent build > /dev/null
fi
[ "${1:-}" != --panel ] || exit 0

[ -n "${WAIFUD_LAB_BUILT:-}" ] ||
	cargo build --quiet --locked --manifest-path "$root/Cargo.toml" --workspace --bin={waifud,waifud-witness,waifuctl}
realpath "${CARGO_TARGET_DIR:-$root/target}/debug"
