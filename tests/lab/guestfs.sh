#!/usr/bin/env bash
# guestfs.sh COMMAND...: runs a command that uses libguestfs, on a machine that may have no kernel of its own, such as a container. Root.
#
# The appliance gets Debian's cloud kernel, is kept in the cache, and is always emulated.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
PATH=$PATH:/usr/sbin:/sbin
kernel=$images/guestfs/kernel

mkdir -p "$images/guestfs"
exec 9> "$images/guestfs/.lock" && flock 9
if [ ! -d "$kernel" ]; then
	work=$(mktemp -d -p "$images")
	package=$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2; exit }')
	(cd "$work" && apt-get -qq -o APT::Sandbox::User=root download "$package")
	dpkg -x "$work"/*.deb "$work/kernel"
	depmod -b "$work/kernel" "${package#linux-image-}"
	mv "$work/kernel" "$kernel" && rm -r "$work"
fi
exec 9>&-
# supermin copies this directory even if the modules come from elsewhere.
mkdir -p /lib/modules

release=$(basename "$kernel"/lib/modules/*)
export SUPERMIN_KERNEL=$kernel/boot/vmlinuz-$release SUPERMIN_MODULES=$kernel/lib/modules/$release
export LIBGUESTFS_CACHEDIR=$images/guestfs LIBGUESTFS_BACKEND_SETTINGS=force_tcg
LIBGUESTFS_APPEND=$(grep -v '^#' "$here/kernel-options" | xargs) exec "$@"
