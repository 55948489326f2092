#!/usr/bin/env bash
# stock.sh bookworm|trixie [PART...]: installs the Debian packages on a stock Debian 12 or 13 with AppArmor, in an emulated machine,
# and uses every operation on a running VM. Uses sudo if it is not run as root.
#
# PARTs are functions of stock/run. Without any, it runs all; CI begins with `short`. It fails on any denial by AppArmor and on any
# finding of waifuctl doctor that it does not expect.
#
# stock.sh bookworm+trixie|zfs+zfs: makes a cluster of two such machines instead, and moves a VM between them (stock/pair).
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
# The last release whose merges fail under AppArmor.
stuck=2d2a137

[ $# != 0 ] || { sed -n '2,/^set -/s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2 && exit 2; }
work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
payload=$work/payload
mkdir "$payload"
cp "$here"/stock/{run,steps.sh} "$payload"
[[ $1 != *+* ]] || cp "$here/stock/pair" "$payload/run"
cp "$here/debian/systemd-init" "$payload/init"
echo "${*:2}" > "$payload/parts"

as --32 -o "$work/guest.o" "$here/stock/guest.s"
ld -m elf_i386 -Ttext 0x7c00 --oformat binary -o "$work/guest.raw" "$work/guest.o"
truncate --size=16M "$work/guest.raw"
qemu-img convert -O qcow2 "$work/guest.raw" "$payload/sector.qcow2"

# Without compression, because unpacking takes minutes on an emulated CPU.
pack() { dpkg-deb --build -Znone "$work/$1" "$payload/$2.deb" > /dev/null; } # PACKAGE NAME
"$here/../../node/package/build.sh" --dev "$work/debs" > /dev/null
for package in waifud waifuctl; do
	dpkg-deb --raw-extract "$work/debs/${package}_"*.deb "$work/$package"
	pack "$package" "$package"
done
if [[ $1 == *+* ]]; then
	cp -r "$payload" "$work/second" && touch "$work/second/is-second"
	WAIFUD_MACHINE_WIRE="$work/n2 $work/n1" "$here/machine.sh" "${1#*+}" "$work/second" > "$work/second.log" &
	WAIFUD_MACHINE_WIRE="$work/n1 $work/n2" "$here/machine.sh" "${1%+*}" "$payload" || failed=1
	wait $! || { cat "$work/second.log" && failed=1; }
	exit "${failed:-0}"
fi
if [[ $# = 1 || " $* " == *" upgrade "* ]]; then
	strip -o "$work/waifud/usr/bin/waifud" "$("$here/released.sh" $stuck)/waifud"
	git -C "$here" show $stuck:node/package/waifud.service > "$(find "$work/waifud" -name waifud.service)"
	sed -i 's/^Version: .*/Version: 0.2.0/' "$work/waifud/DEBIAN/control"
	pack waifud released
fi
"$here/machine.sh" "$1" "$payload"
