#!/usr/bin/env bash
# moto.sh: prints the path of moto_server, the S3 server of the backup tests. If it is not in PATH, it is installed in the
# cache, with only the Python packages that S3 needs.
set -euo pipefail

version=5.2.7

if command -v moto_server; then exit 0; fi
. "$(dirname "${BASH_SOURCE[0]}")/cache.sh"
dir=$tools/moto-$version
mkdir -p "$(dirname "$dir")"
exec 9> "$dir.lock"
flock 9
if [ ! -e "$dir/complete" ]; then
	rm -rf "$dir"
	python3 -m venv "$dir"
	"$dir/bin/pip" install --quiet --no-compile --disable-pip-version-check "moto[s3]==$version" flask flask-cors >&2
	touch "$dir/complete"
fi
echo "$dir/bin/moto_server"
