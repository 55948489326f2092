#!/bin/sh
# unpack.sh ARCH ROOT WORK: the first half of build.sh. Fills ROOT with the parts of Debian 13 that an app's system needs.
#
# Packages are only extracted and none of their programs runs, so ARCH may be foreign. The mirror and the proxy are those of this
# machine's apt. ROOT/usr/share/factory/etc gets the files that each boot copies to /etc.
set -eu

arch=$1 root=$2 work=$3
own_arch=$(dpkg --print-architecture)
# Compose has its own copy of buildx. Docker runs git for a build from a repository.
programs='busybox-static ca-certificates chrony containerd curl docker-cli docker-compose docker.io e2fsprogs git iptables jq kmod
	netbase nftables openssh-client openssh-server qemu-guest-agent runc systemd-boot-efi tini tzdata tzdata-legacy'
modules=$root/usr/lib/modules

die() { echo "$*" >&2 && exit 1; }

trixie() { # get|cache ARGUMENT...
	tool=apt-$1 && shift
	"$tool" -c "$work/apt.conf" "$@"
}

# Prints this machine's sources of Debian itself, changed to Debian 13.
sources() {
	# shellcheck disable=SC2016
	apt-get indextargets --format '$(REPO_URI) $(CODENAME)' 'Created-By: Packages' 'Origin: Debian' 'Component: main' |
		sed -nE 's/^([^ ]+) [a-z]+(-updates|-security)?$/\1 trixie\2 main/p' | sort -u |
		sed 's,^,deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] ,'
}

read_lists() {
	mkdir -p "$work/lists/partial" "$work/archives/partial" "$work/none"
	[ -n "$(sources)" ] || apt-get -qq update
	sources > "$work/sources.list"
	grep -q ' trixie main$' "$work/sources.list" || die "apt on this machine has no source for Debian. Add one, and run: apt-get update"
	grep -q ' trixie-security ' "$work/sources.list" || echo "Warning: apt on this machine has no source for Debian's security updates"
	: > "$work/status"
	cat > "$work/apt.conf" <<-END
		#clear APT::Architectures;
		#clear APT::Default-Release;
		#clear APT::Update;
		APT { Architecture "$arch"; Architectures { "$arch"; "$own_arch"; }; Get::AllowUnauthenticated "false"; Sandbox::User "$(id -un)"; };
		Acquire { AllowInsecureRepositories "false"; GzipIndexes "false"; Retries "3"; };
		Dir::Etc { SourceList "$work/sources.list"; SourceParts "$work/none"; Preferences "$work/status"; PreferencesParts "$work/none"; };
		Dir::State { Lists "$work/lists"; Status "$work/status"; };
		Dir::Cache "$work" { PkgCache "packages.bin"; SrcPkgCache ""; Archives "archives"; };
	END
	trixie get -qq --error-on=any update
}

# Prints the packages and the libraries that they need. Their other dependencies serve maintainer scripts and systemd.
with_libraries() { # PACKAGE...
	printf '%s\n' "$@" | sort -u > "$work/wanted"
	while [ $# -gt 0 ]; do
		trixie cache depends --important "$@" > "$work/depends"
		# shellcheck disable=SC2046
		set -- $(awk '/Depends: z?lib/ && $2 !~ /^libpam-|-perl$|:/ { print $2 }' "$work/depends" | sort -u | comm -23 - "$work/wanted")
		printf '%s\n' "$@" | sort -u -o "$work/wanted" - "$work/wanted"
	done
	cat "$work/wanted"
}

extract() { # DIRECTORY PACKAGE...
	into=$1 && shift
	mkdir -p "$into" "$work/debs"
	(cd "$work/debs" && trixie get -qq download "$@")
	find "$work/debs" -name '*.deb' -print0 | xargs -0 -P "$(nproc)" -I DEB dpkg-deb --extract DEB "$into"
	rm -r "$work/debs"
}

# Makes the links that maintainer scripts would make, and one for each program of busybox that no package has.
link_programs() {
	extract "$work/util-linux" util-linux
	mv "$work/util-linux/usr/bin/flock" "$root/usr/bin/"
	for name in iptables ip6tables; do
		for suffix in '' -save -restore; do ln -s xtables-nft-multi "$root/usr/sbin/$name$suffix"; done
	done
	extract "$work/busybox" "busybox-static:$own_arch"
	"$work/busybox/usr/bin/busybox" --list > "$work/applets"
	while read -r name; do
		[ -e "$root/usr/bin/$name" ] || [ -e "$root/usr/sbin/$name" ] || ln -s busybox "$root/usr/bin/$name"
	done < "$work/applets"
	# The guest agent calls these by their paths.
	for name in halt hwclock poweroff reboot; do ln -s ../bin/busybox "$root/usr/sbin/$name"; done
	# These two are on the data disk, so that a stack can mount paths in the first, and a device can get its firmware.
	ln -s ../var/local "$root/usr/local"
	ln -s ../../var/lib/firmware "$root/usr/lib/firmware"
}

prune() (
	cd "$root/usr"
	rm -rf bin/ctr bin/containerd-shim bin/containerd-shim-runc-v1 bin/git-shell bin/scalar lib/systemd/system lib/udev lib/*/gconv \
		share/bash-completion share/fish share/gitweb share/info share/lintian share/locale share/man share/perl5 share/zsh
	find share/doc ! -type d ! -name copyright -delete
	# Hardware that a VM does not get, or that needs programs which this system lacks. depmod would take long to read it.
	cd "$modules"/*/kernel
	rm -rf drivers/atm drivers/comedi drivers/firewire drivers/iio drivers/infiniband drivers/isdn drivers/mtd drivers/net/wireless \
		drivers/pcmcia drivers/platform drivers/staging drivers/target fs/ocfs2 fs/gfs2 fs/bcachefs net/mac80211 sound/soc
)

index_modules() (
	cd "$modules"/*/kernel
	# Every boot loads these, and xz is slow. The file system compresses them again.
	find . -name '*.ko.xz' | grep -E '/(erofs|ext4|jbd2|overlayfs|netfilter|bridge|virtio|usb/core|xfrm)/|/(virtio_|xhci-|veth)' | xargs xz -d
	depmod -b "$root/usr" "$(ls "$modules")"
)

fill_etc() (
	mkdir -p "$root/usr/share/factory/etc/ssl/certs"
	cd "$root/usr/share/factory/etc"
	cp "$root/etc/protocols" "$root/etc/services" .
	awk 1 "$root"/usr/share/ca-certificates/mozilla/*.crt > ssl/certs/ca-certificates.crt
	printf '%s\n' 'root:*:0:0:root:/root:/bin/sh' 'sshd:*:100:65534::/run/sshd:/bin/false' 'nobody:*:65534:65534::/:/bin/false' > passwd
	# The numbers are Debian's, which Compose files name in group_add.
	printf '%s\n' root:x:0: tty:x:5: disk:x:6: dialout:x:20: audio:x:29: video:x:44: docker:x:999: nogroup:x:65534: > group
	printf '%s\n' 'passwd: files' 'group: files' 'hosts: files dns' > nsswitch.conf
	printf '%s\n' 'PRETTY_NAME="waifud apps (Debian 13)"' 'NAME="waifud apps"' ID=debian VERSION_ID=13 VERSION_CODENAME=trixie > os-release
)

echo "Reading the package lists of Debian 13"
read_lists
kernel=$(trixie cache depends "linux-image-$arch" | awk '/Depends: linux-image/ { print $2; exit }')
[ -n "$kernel" ] || die "The mirror has no kernel for $arch"
# shellcheck disable=SC2086
packages=$(with_libraries $programs)
echo "Downloading and unpacking Docker and Linux ${kernel#linux-image-}"
# shellcheck disable=SC2086
extract "$root" "$kernel" $packages
link_programs
prune
fill_etc
echo "Indexing the kernel's modules"
index_modules
