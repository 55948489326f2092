#!/usr/bin/env bash
# install.sh [--for demo|test|bench|ceph|arm|files|apps]: installs the Debian packages that the build and the demonstration, the tests,
# the benchmarks, a Ceph, an arm64 guest, libguestfs or apps need, on a Debian 12 that has Rust and Node.js.
#
# It prints nothing if nothing is missing. It starts no services, because every host of the lab runs its own libvirtd.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
self=$here/$(basename "${BASH_SOURCE[0]}")

build=(gcc libc6-dev pkg-config)
# All from the same suite, because they depend on each other by exact version.
virtual=(libvirt-dev libvirt-daemon-system libvirt-daemon-driver-qemu libvirt-clients qemu-system-x86 qemu-utils)
# For the network of hosts and guests, and for building the tiny guest.
lab=(curl dnsmasq-base ebtables iproute2 iptables jq nftables
	busybox-static cpio dosfstools fdisk mtools syslinux syslinux-common)
# chromium tests the panel; mmdebstrap builds the guest with cloud-init; Python runs schemathesis. The others are tools that
# operators use with waifud: a cache, a WireGuard peer, SSH, a terminal, compressors, file systems, backups, a TPM.
test=(chromium mmdebstrap e2fsprogs ovmf python3-venv redis-server shellcheck wireguard-go wireguard-tools openssh-client openssl ldnsutils tmux
	bzip2 xz-utils zip zstd bindfs btrfs-progs xfsprogs rclone restic virtinst xorriso isolinux sbsigntool swtpm swtpm-tools tpm2-tools)
# For testing the Debian packages in containers. From the same suite as `virtual`, because a newer libvirt also installs its
# suite's version of systemd.
containers=(systemd-container gpg gpg-agent)
# The programs that waifud is compared with, and GNU time to measure them.
bench=(aria2 etcd-server iperf3 mktorrent nginx-light redis-server restic time wireguard-go wireguard-tools)
ceph=(ceph-common ceph-mgr ceph-mon ceph-osd)
# From the same suite as `virtual`.
ceph_in_qemu=qemu-block-extra
arm=(qemu-system-arm qemu-efi-aarch64)
# For building the template `apps`. app-images.sh unpacks the servers that its tests need.
apps=(e2fsprogs erofs-utils kmod xz-utils)
# Downloaded when the guest image is built, so apt must have a source for it.
guest_kernel=linux-image-cloud-amd64
backports_list=/etc/apt/sources.list.d/waifud-lab-backports.sources

die() { echo "install: $*" >&2 && exit 1; }

wanted() { # PURPOSE
	printf '%s\n' "${build[@]}" "${virtual[@]}" "${lab[@]}"
	[ "$1" != test ] || printf '%s\n' "${test[@]}" "${containers[@]}"
	[ "$1" != arm ] || printf '%s\n' "${arm[@]}" mmdebstrap
	[ "$1" != apps ] || printf '%s\n' "${apps[@]}"
	[ "$1" != files ] || echo guestfish
	[ "$1" != bench ] || printf '%s\n' "${bench[@]}"
	[[ $1 != @(ceph|bench) ]] || printf '%s\n' "${ceph[@]}" $ceph_in_qemu
}

missing() { # PURPOSE
	wanted "$1" | grep -Fxv -f <(installed) || true
}

knows_the_kernel() { [ -n "$(apt-cache show "$guest_kernel" 2> /dev/null)" ]; }

installed() { dpkg-query --show --showformat '${db:Status-Abbrev} ${Package}\n' | awk '$1 == "ii" { print $2 }'; }

# Prints apt's output only after a failure. Removes installed packages only with --remove.
apt() {
	local log
	log=$(mktemp)
	DEBIAN_FRONTEND=noninteractive apt-get -qq --no-remove -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=300 "$@" > "$log" 2>&1 ||
		{ cat "$log" >&2 && rm "$log" && return 1; }
	rm "$log"
}

# Prevents services from starting until this script ends, unless the machine has its own policy.
deny_services() {
	policy=/usr/sbin/policy-rc.d
	[ ! -e "$policy" ] || return 0
	trap 'rm -f "$policy"' EXIT
	printf '#!/bin/sh\nexit 101\n' > "$policy" && chmod 755 "$policy"
}

# Prevents the newly installed services from starting at the next boot too.
disable_services() { # PACKAGE_PATTERN
	local units
	mapfile -t units < <(installed | grep -E "$1" | xargs dpkg-query --listfiles |
		sed -nE 's,.*/systemd/system/([^@/]*\.(service|socket))$,\1,p')
	systemctl --quiet disable "${units[@]}" 2> /dev/null || echo "install: could not disable ${units[*]}" >&2
}

# If the machine has QEMU or libvirt from backports, the missing packages must come from backports too.
needs_backports() { ! apt install --simulate --no-install-recommends "$@" 2> /dev/null; }

codename() { . /etc/os-release && echo "$VERSION_CODENAME"; }

# Copies the machine's own source with another suite, which keeps its mirror and keys.
add_backports() {
	local codename sources=/etc/apt/sources.list.d/debian.sources
	codename=$(codename)
	! apt-cache policy | grep -q "n=$codename-backports," || return 0
	echo "install: adding $codename-backports as $backports_list, for this machine's QEMU is from there"
	if [ -f "$sources" ]; then
		awk -v RS= -v suite="$codename" '$0 ~ "Suites:[^\n]* ?" suite "( |\n|$)" && !/-security/ { print; exit }' "$sources" |
			sed -E "s/^Suites:.*/Suites: $codename-backports/; s/^Components:.*/Components: main/"
	else
		awk -v suite="$codename" '$1 == "deb" && !/\[/ && $3 == suite {
			printf "Types: deb\nURIs: %s\nSuites: %s-backports\nComponents: main\n", $2, suite; exit }' /etc/apt/sources.list
	fi > "$backports_list"
	[ -s "$backports_list" ] || { rm "$backports_list" && die "no source of $codename was found to derive backports from"; }
	apt update
}

install() { # PACKAGES...
	local release=()
	if needs_backports "$@"; then
		add_backports
		# The other packages come from the release and are installed first; apt then upgrades those that the newer ones need.
		mapfile -t release < <(printf '%s\n' "$@" | grep -Fxv -f <(printf '%s\n' "${virtual[@]}" "${containers[@]}" "${arm[@]}" $ceph_in_qemu))
		[ ${#release[@]} = 0 ] || apt install --no-install-recommends "${release[@]}"
		set -- --target-release "$(codename)-backports" "$@"
	fi
	apt install --no-install-recommends "$@"
}

purpose=demo
case "${1:-}" in
--for) purpose=${2:-} ;;
"") ;;
*) sed -n '2,/^set -/s/^# \{0,1\}//p' "$self" >&2 && exit 2 ;;
esac
[[ $purpose =~ ^(demo|test|bench|ceph|arm|files|apps)$ ]] || die "--for demo, test, bench, ceph, arm, files or apps"

mapfile -t packages < <(missing "$purpose")
if [ ${#packages[@]} = 0 ] && knows_the_kernel; then exit 0; fi
if [ "$EUID" != 0 ]; then
	command -v sudo > /dev/null || die "as root, please: ${packages[*]:-package lists} are missing"
	echo "install: root is needed to install ${packages[*]:-package lists}"
	exec sudo "$self" --for "$purpose"
fi

apt update
if [ ${#packages[@]} -gt 0 ]; then
	echo "install: ${packages[*]}"
	deny_services
	# libguestfs needs fuse3, which replaces fuse and has its programs.
	[ "$purpose" != files ] || apt install --remove --no-install-recommends fuse3
	install "${packages[@]}"
	[[ " ${packages[*]} " != *" libvirt-daemon-system "* ]] || disable_services '^libvirt'
	[[ " ${packages[*]} " != *" ceph-mon "* ]] || disable_services '^ceph'
	[[ " ${packages[*]} " != *" etcd-server "* ]] || disable_services '^etcd'
	[[ " ${packages[*]} " != *" redis-server "* ]] || disable_services '^redis'
	[[ " ${packages[*]} " != *" nginx-light "* ]] || disable_services '^nginx'
fi
knows_the_kernel || die "apt does not know $guest_kernel"
mapfile -t packages < <(missing "$purpose")
[ ${#packages[@]} = 0 ] || die "still missing: ${packages[*]}"
