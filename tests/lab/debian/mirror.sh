#!/usr/bin/env bash
# mirror.sh ROOT: a hook for mmdebstrap. Creates an apt repository in ROOT/srv/mirror with the guest agent, and with a package
# that stands for those of a user.
set -euo pipefail

mirror=$1/srv/mirror
mkdir -p "$mirror/partial"
APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get --yes --download-only --no-install-recommends -o Dir::Cache::Archives="$mirror" \
	-o APT::Sandbox::User=root install qemu-guest-agent hello
cd "$mirror"
for file in *.deb; do
	# Names with an epoch contain a percent sign, which is special in URLs.
	name=${file%%_*}.deb
	mv "$file" "$name"
	dpkg-deb --field "$name"
	printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$name" "$(stat --format %s "$name")" "$(sha256sum < "$name" | cut -c1-64)"
done > Packages
