#!/usr/bin/env bash
# check.sh: the quick check before a commit. It needs no root, and takes a few minutes once the dependencies are built.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
cargo fmt --all --check
cargo clippy --workspace --all-targets --locked --quiet -- -D warnings
cargo test --workspace --locked --quiet --lib --test tidy --test state --test api --test cli
