#!/usr/bin/env bash
# released.sh: prints a directory with waifud and waifuctl of the last release, named after its commit. They are built once, which
# takes minutes.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
commit=4fdd1a4
programs=$cache/released/$commit

mkdir -p "$cache/released"
exec 9> "$cache/released/.lock" && flock 9
if [ ! -d "$programs" ]; then
	work=$(mktemp -d -p "$cache/released") && trap 'rm -rf "$work"' EXIT
	git -C "$here/../.." archive $commit | tar --extract --touch --directory "$work"
	mkdir "$work/programs"
	CARGO_TARGET_DIR=$work/target CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 \
		cargo build --quiet --locked --manifest-path "$work/Cargo.toml" --workspace --bin waifud --bin waifuctl
	cp "$work"/target/debug/{waifud,waifuctl} "$work/programs"
	mv "$work/programs" "$programs"
fi
echo "$programs"
