#!/usr/bin/env bash
# schemathesis.sh install              installs the tool in the cache
# schemathesis.sh run URL TOKEN CA     tests a node's API with valid and invalid requests generated from its OpenAPI document
#
# It fails if the server returns a status, header, media type or body that the document does not describe, returns an internal
# error, accepts a request that the document forbids, or accepts a request without a token. TOKEN and CA are files. The seed is
# fixed, so each run sends the same requests.
set -euo pipefail

version=4.32.5
# The number of random requests for each operation, in addition to those that test all limits.
examples=${EXAMPLES:-15}

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
tools+=/schemathesis-$version

install() {
	[ ! -x "$tools/bin/schemathesis" ] || return 0
	# A virtual environment cannot be moved, so an incomplete one is deleted and created again in place.
	rm -rf "$tools"
	python3 -m venv "$tools"
	"$tools/bin/pip" install --quiet --no-compile --disable-pip-version-check "schemathesis==$version" || { rm -rf "$tools" && exit 1; }
}

run() { # URL TOKEN CA
	work=$(mktemp -d)
	trap 'rm -rf "$work"' EXIT
	cd "$work"
	# The tool also reads configuration from the current directory, so run it in an empty one.
	cp "$here/schemathesis.toml" .
	# REPORT: a directory for a record of all requests and responses.
	[ -z "${REPORT:-}" ] || set -- "$@" --report ndjson --report-dir "$REPORT"
	TOKEN=$(cat "$2")
	export TOKEN
	# For an index in the future, the server waits a second and then returns 503. The tool would mostly generate such indexes
	# and report the answers as errors. With `follow`, a response never ends.
	curl --silent --show-error --fail --cacert "$3" --header "Authorization: Bearer $TOKEN" "$1/api/v1/openapi.json" |
		jq 'del(.paths[][].parameters[] | select(.name == "Waifu-Index" or .name == "follow"))' > openapi.json
	timeout 1200 "$tools/bin/schemathesis" --no-color --config-file schemathesis.toml run openapi.json --url "$1" \
		--tls-verify "$3" --seed 1 --max-examples "$examples" --phases examples,coverage,fuzzing \
		--request-timeout 20 --continue-on-failure "${@:4}"
}

case "${1:-}" in
install) install ;;
run) run "${@:2}" ;;
*) sed -n '2,/^set -/s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2 && exit 2 ;;
esac
