#!/usr/bin/env bash
# apps-image.sh [--arch amd64|arm64] [OUT]: builds the template `apps` with web/appliance/build.sh, and prints its path.
#
# Unlike the product's, its kernel has the options in kernel-options. The image is cached by the hash of its recipe; OUT, if given,
# gets a copy. The unpacked packages are cached too, so a build takes seconds unless unpack.sh has changed.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
recipe=$here/../../web/appliance
arch=amd64
[ "${1:-}" != --arch ] || { arch=$2 && shift 2; }

hash() { cat "$@" | sha256sum | cut -c1-16; }

mkdir -p "$images"
# Only one process builds the image, because parallel tests request it at the same time.
exec 9> "$images/.lock-apps-$arch" && flock 9
image=$images/apps-$arch-$(hash "${BASH_SOURCE[0]}" "$recipe"/* "$here/kernel-options").qcow2
tree=$images/apps-$arch-$(hash "$recipe/unpack.sh").tree
if [ ! -f "$image" ]; then
	# On a busy machine, the watchdogs report lockups, and replace the TSC with a clock that is slow to emulate.
	KERNEL_OPTIONS="nowatchdog tsc=reliable $(grep -v '^#' "$here/kernel-options" | xargs)" sh "$recipe/build.sh" --arch "$arch" --keep "$tree" "$image.part" >&2
	mv "$image.part" "$image"
	# Earlier recipes. A recent image stays, because a test may be about to use it.
	find "$images" -maxdepth 1 -name "apps-$arch-*" ! -path "$image" ! -path "$tree" \( -type d -o -mmin +20 \) -exec rm -rf {} +
fi
if [ $# -gt 0 ]; then cp --reflink=auto "$image" "$1" && image=$1; fi
realpath "$image"
