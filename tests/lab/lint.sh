#!/usr/bin/env bash
# lint.sh: formatting and lints of Rust, shell, JavaScript and workflows, and the licences of dependencies. All of them run, whatever
# fails, so that one run shows all there is to mend.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/lab/cache.sh
cargo_deny_version=0.19.0
actionlint_version=1.7.12

# Without hints: strings in single quotes are meant for other shells.
scripts() {
	find . \( -path ./target -o -name node_modules \) -prune -o \( -name '*.sh' -o -path ./.ci/run -o -path '*/stock/run' -o -path '*/stock/pair' \
		-o -path '*/stock/on-*' -o -path '*/stock/around-*' \
		-o -path '*/devices/run' -o -path '*/probe/secret' -o -path ./ctl/ansible/inventory -o -path ./web/appliance/app \) -print0 |
		xargs -0 shellcheck --severity=warning --external-sources --source-path=tests/lab:tests/lab/stock
}

dependencies() {
	local dir=$tools/cargo-deny-$cargo_deny_version
	# Compiling it takes two minutes, so the build of conda-forge is preferred.
	[ -x "$dir/bin/cargo-deny" ] ||
		micromamba create --quiet --yes --prefix "$dir" --channel conda-forge cargo-deny=$cargo_deny_version ||
		cargo install --quiet --locked --debug --root "$dir" cargo-deny@$cargo_deny_version
	# It reads the crates of all platforms, and the builds fetch those of this one.
	cargo fetch --quiet --locked && "$dir/bin/cargo-deny" --offline --locked --log-level error check bans licenses sources
}

workflows() {
	local dir=$tools/actionlint-$actionlint_version
	command -v micromamba > /dev/null || { echo 'lint: without micromamba, .github is not checked' >&2 && return; }
	[ -x "$dir/bin/actionlint" ] || micromamba create --quiet --yes --prefix "$dir" --channel conda-forge actionlint=$actionlint_version
	"$dir/bin/actionlint" .github/workflows/*.yml
}

failed=()
tests/lab/build.sh --panel || failed+=(panel-build)
# The others use one core at most.
cargo clippy --workspace --all-targets --locked --quiet -- -D warnings &
clippy=$!
cargo fmt --all --check || failed+=(format)
scripts || failed+=(scripts)
workflows || failed+=(workflows)
npm --prefix web/panel run --silent check || failed+=(panel)
dependencies || failed+=(dependencies)
wait $clippy || failed+=(clippy)
[ ${#failed[@]} = 0 ] || { echo "lint: failed: ${failed[*]}" >&2 && exit 1; }
