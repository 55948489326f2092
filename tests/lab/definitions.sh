#!/usr/bin/env bash
# definitions.sh: gives the domains that the unit tests expect for x86 to the libvirt of a stock Debian 12 and 13.
#
# This covers what no emulated guest gets, such as Hyper-V's interfaces. The machines have no KVM, so only the domain's type is
# changed, and no guest starts.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
payload=$(mktemp -d) && trap 'rm -rf "$payload"' EXIT

grep --files-with-matches 'arch="x86_64"' "$here"/../../node/hypervisor/src/xml/goldens/*.xml | xargs cp --target-directory "$payload"
sed -i 's/<domain type="kvm">/<domain type="qemu">/' "$payload"/*.xml
cp "$here/debian/systemd-init" "$payload/init"
cat > "$payload/run" << 'END'
#!/bin/sh -e
libvirtd --version
for domain in *.xml; do
	virsh define --validate "$domain"
	virsh --quiet undefine --nvram "$(virsh list --all --uuid | xargs)"
done
END
chmod +x "$payload/run"
for release in bookworm trixie; do "$here/machine.sh" "$release-devices" "$payload"; done
