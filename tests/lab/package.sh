#!/usr/bin/env bash
# Forwards to node/package/build.sh, for scripts that use this path.
set -euo pipefail

exec "$(dirname "${BASH_SOURCE[0]}")/../../node/package/build.sh" "$@"
