#!/usr/bin/env bash
# Sourced by the scripts of the lab: where they keep what takes long to make. It is outside the checkout, so that a new clone
# finds it, and it may be deleted at any time.
# shellcheck disable=SC2034
set -euo pipefail

cache=${WAIFUD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/waifud}
images=$cache/images
tools=$cache/tools
