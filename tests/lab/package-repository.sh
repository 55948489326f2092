#!/usr/bin/env bash
# Forwards to node/package/repository.sh, for scripts that use this path.
set -euo pipefail

exec "$(dirname "${BASH_SOURCE[0]}")/../../node/package/repository.sh" "$@"
