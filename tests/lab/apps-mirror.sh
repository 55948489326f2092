#!/usr/bin/env bash
# apps-mirror.sh: copies the part of Debian 13's archive that a guest needs to build the template `apps`, and prints its path. The
# lists and signatures are Debian's own.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
unpack=$here/../../web/appliance/unpack.sh
mirror=$images/debian-mirror-$(cat "${BASH_SOURCE[0]}" "$unpack" | sha256sum | cut -c1-16)

copy() { (cd "$work/mirror" && sed "s,^,url = $url/,; p; s,^url = $url/,output = ," | curl --silent --show-error --fail --create-dirs --config -); }

if [ ! -d "$mirror" ]; then
	work=$(mktemp -d -p "$images") && trap 'rm -rf "$work"' EXIT
	mkdir -p "$work"/{mirror,lists/partial}
	url=$("$here/debian-sources.sh" | awk '$3 == "bookworm" { sub("/$", "", $2); print $2; exit }')
	printf 'dists/trixie/%s\n' InRelease main/binary-amd64/Packages.xz | copy
	echo "deb [target=Packages by-hash=no] file:$work/mirror trixie main" > "$work/sources.list"
	options=(-qq -o Dir::State="$work" -o Dir::State::status=/dev/null -o Dir::Cache="$work" -o Dir::Etc::SourceList="$work/sources.list"
		-o Dir::Etc::SourceParts=- -o APT::Sandbox::User=root --no-install-recommends)
	apt-get "${options[@]}" update
	read -rd '' -a programs < <(sed -n "/^programs='/,/'$/p" "$unpack" | tr -d "'" | cut -d= -f2 && printf '\0')
	# The tools of build.sh, and what Debian's kernel would otherwise get for its initramfs.
	apt-get "${options[@]}" --print-uris install "${programs[@]}" linux-image-amd64 util-linux tiny-initramfs \
		cpio dosfstools erofs-utils fdisk mtools qemu-utils syslinux syslinux-common xz-utils |
		sed -E "s,^'file:$work/mirror/([^']*)'.*,\1,; s/%2b/+/g; s/%7e/~/g" | copy
	rm -rf "$images"/debian-mirror-* # earlier recipes
	mv "$work/mirror" "$mirror"
fi
echo "$mirror"
