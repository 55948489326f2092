#!/usr/bin/env bash
# check.sh: the quick check before a commit. It needs no root, and takes a few minutes once the dependencies are built.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
tests/lab/lint.sh
cargo test --workspace --locked --quiet --lib --test tidy --test state --test api --test cli
