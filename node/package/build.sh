#!/usr/bin/env bash
# build.sh [--dev|--check] [--arch amd64|arm64] [--repository DIR [--key FILE] [--url URL]] [OUT]: builds the Debian packages
# waifud, waifud-witness, waifuctl and terraform-provider-waifud, a static waifuctl, and an archive of the provider, into OUT
# (default target/package). Prints the paths of the results. Without Rust's musl target, it leaves out the last two.
#
#   --dev    packages the unoptimised programs that the tests run, to test the packages themselves; for another architecture,
#            builds them first
#   --check  only checks that the programs compile
#   --arch   builds for another architecture with Debian's cross compiler and libraries
#   --repository
#            also adds the packages to a signed apt repository in DIR, which any web server can serve. --url is its address
#            there, --key the file with the key that signs it; repository.sh describes both
#
# Build releases on the oldest supported Debian, because the programs need at least the C library that they were built with.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
root=$(realpath "$here/../..")
lab=$root/tests/lab
. "$lab/cache.sh"
cargo_deb_version=3.8.0
provider=terraform-provider-waifud
# The provider's address, which configurations name as its source.
address=registry.opentofu.org/waifud/waifud
crates=(--package waifud-node --package waifuctl --package "$provider")
declare -A gnu=([amd64]=x86_64-linux-gnu [arm64]=aarch64-linux-gnu)
declare -A triple=([amd64]=x86_64-unknown-linux-gnu [arm64]=aarch64-unknown-linux-gnu)

die() { echo "package: $*" >&2 && exit 1; }

dev='' check='' repository='' signing=() debs=() arch=$(dpkg --print-architecture) own=$(dpkg --print-architecture)
while [[ ${1:-} == --* ]]; do
	case "$1" in
	--dev) dev=dev && shift ;;
	--check) check=1 && shift ;;
	--arch) arch=${2:-} && shift 2 ;;
	--repository) repository=${2:?} && shift 2 ;;
	--key | --url) signing+=("$1" "${2:?}") && shift 2 ;;
	*) sed -n '2,/^set -/s/^# \{0,1\}//p' "$0" >&2 && exit 2 ;;
	esac
done
[ -n "${triple[$arch]:-}" ] || die "--arch amd64 or arm64"
[ -n "$repository" ] || [ ${#signing[@]} = 0 ] || die "--key and --url belong to --repository DIR"
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
out=$(realpath -m "${1:-$target/package}")
mkdir -p "$target"
stage=$(mktemp -d -p "$target") && trap 'rm -rf "$stage"' EXIT
sysroot=$target/lab/sysroot-$arch
laid=$stage/$([ "$arch" = "$own" ] || echo "${triple[$arch]}/")release
musl=${triple[$arch]/gnu/musl}
cargo_deb=$tools/bin/cargo-deb

# A debug build is enough, because cargo-deb runs for a second. Without its lzma feature, it uses the machine's xz.
tool() {
	[ "$("$cargo_deb" --version 2> /dev/null)" = $cargo_deb_version ] ||
		cargo install --quiet --locked --debug --no-default-features --root "$tools" cargo-deb@$cargo_deb_version
}

# Checks for Rust's standard library for a target and installs it with rustup if possible.
has_std() { # TRIPLE
	compgen -G "$(rustc --print target-libdir --target "$1")/libstd-*.rlib" > /dev/null || rustup target add "$1" > /dev/null 2>&1
}

# Lists all missing build dependencies of an architecture before the build begins.
has_all() {
	local gcc=${gnu[$arch]}-gcc missing=()
	[ -n "$check" ] || command -v zip > /dev/null || missing+=("zip, for the provider's archive: apt-get install zip")
	if [ "$arch" != "$own" ]; then
		has_std "${triple[$arch]}" || missing+=("Rust's standard library for $arch: rustup target add ${triple[$arch]}")
		command -v "$gcc" > /dev/null || missing+=("$gcc: apt-get install gcc-${gnu[$arch]//_/-}")
		[ -d "$sysroot" ] || command -v mmdebstrap > /dev/null ||
			missing+=("mmdebstrap, which fetches Debian's libvirt-dev for $arch: apt-get install mmdebstrap")
	fi
	[ ${#missing[@]} = 0 ] || die "missing to build for $arch:$(printf '\n  %s' "${missing[@]}")"
}

# Unpacks the other architecture's libraries where only this build finds them, so that dpkg need not support the architecture.
cross() {
	local gcc=${gnu[$arch]}-gcc upper
	if [ ! -d "$sysroot" ]; then
		rm -rf "$sysroot.new"
		"$lab/debian-sources.sh" | mmdebstrap --quiet --variant=extract --architecture="$arch" --include=libvirt-dev \
			bookworm "$sysroot.new" > /dev/null || die "libvirt-dev of $arch could not be fetched from this machine's apt sources"
		mv "$sysroot.new" "$sysroot"
	fi
	upper=${triple[$arch]//-/_} && upper=${upper^^}
	export "CARGO_TARGET_${upper}_LINKER=$gcc" "CC_${triple[$arch]//-/_}=$gcc"
	# The dependencies of libvirt's library are resolved on the machine that runs the program.
	export "CARGO_TARGET_${upper}_RUSTFLAGS=-L native=$sysroot/usr/lib/${gnu[$arch]} -C link-arg=-Wl,--allow-shlib-undefined"
	export PKG_CONFIG_ALLOW_CROSS=1 PKG_CONFIG_SYSROOT_DIR=$sysroot
	export PKG_CONFIG_LIBDIR=$sysroot/usr/lib/${gnu[$arch]}/pkgconfig:$sysroot/usr/share/pkgconfig
}

# Builds the programs, and this machine's versions of them, which generate the manual pages and completions.
build() {
	local cargo=(cargo build --quiet --locked --manifest-path "$root/Cargo.toml" "${crates[@]}")
	programs=$target/debug own_programs=$target/debug
	if [ -n "$dev" ]; then "$lab/build.sh" > /dev/null; else "$lab/build.sh" --panel; fi
	if [ -n "$dev" ] && [ "$arch" = "$own" ]; then
		[ -n "${WAIFUD_LAB_BUILT:-}" ] || cargo build --quiet --locked --manifest-path "$root/Cargo.toml" --workspace --bin $provider
		return
	fi
	if [ "$arch" != "$own" ]; then
		# The cross settings must not affect this build, which is for this machine.
		[ -n "$dev" ] || "${cargo[@]}"
		cross
	fi
	"${cargo[@]}" --profile "${dev:-release}" --target "${triple[$arch]}"
	programs=$target/${triple[$arch]}/$([ -n "$dev" ] && echo debug || echo release)
	[ "$arch" != "$own" ] || own_programs=$programs
}

# Puts the files that [package.metadata.deb] of node/ and ctl/ lists where cargo-deb expects them.
lay_out() {
	local program
	mkdir -p "$laid" "$out"
	for program in waifud waifuctl; do
		stripped "$programs/$program" "$laid/$program"
		"$own_programs/$program" manpage "$laid/$program.man"
		gzip --best --no-name "$laid/$program.man"/*
		for shell in bash zsh fish; do
			"$own_programs/$program" completions "$shell" > "$laid/$program.$shell"
		done
	done
	# The package creates the group, so this setting can be enabled.
	sed 's/^# \(socket_group = "waifud"\)$/\1/' "$root/node/docs/waifud.example.toml" > "$laid/waifud.toml"
	grep -q '^socket_group' "$laid/waifud.toml" || die "waifud.example.toml has no line for socket_group"
}

stripped() { # FROM TO
	local tool=strip
	[ "$arch" = "$own" ] || tool=${gnu[$arch]}-strip
	"$tool" --strip-debug -o "$2" "$1" && chmod 755 "$2"
}

deb() { # DIRECTORY PROGRAM [VARIANT]
	local options=(--no-build --no-strip --deb-revision "" --output "$out") made
	[ -z "$dev" ] || options+=(--fast --compress-type gz --compress-system)
	[ "$arch" = "$own" ] || options+=(--target "${triple[$arch]}")
	# The dependencies of a foreign program cannot be detected here, so the other architecture has its own list.
	[ "$arch${3:-}" = amd64 ] || options+=(--variant "$arch${3:-}")
	made=$(cd "$root/$1" && CARGO_TARGET_DIR=$stage "$cargo_deb" deb "${options[@]}")
	[ "$arch" = amd64 ] || holds "$laid/$2" "$(dpkg-deb --field "$made" Depends)"
	debs+=("$made")
	echo "$made"
}

witness() {
	# Without optimisation, only amd64's linker leaves out a library that dead code uses.
	[ -z "$dev" ] || [ "$arch" = amd64 ] || return 0
	stripped "$programs/waifud-witness" "$laid/waifud"
	[[ $(readelf --dynamic "$laid/waifud") != *libvirt* ]] || die "waifud-witness needs libvirt; see daemon::Hosting"
	deb node waifud -witness
}

# The provider's package, with the names by which OpenTofu knows its version and platform.
opentofu() {
	local file=plugins/$address/$version/linux_$arch/${provider}_v$version
	mkdir -p "$laid/${file%/*}"
	stripped "$programs/$provider" "$laid/$file"
	deb ctl/provider "$file"
}

archive() { # PROVIDER
	local file=$stage/${provider}_v$version archive=$out/${provider}_${version}_linux_$arch.zip
	stripped "$1" "$file"
	rm -f "$archive" && zip --quiet --junk-paths ${dev:+-1} "$archive" "$file" "$root/LICENSE"
	echo "$archive"
}

# Checks that the listed packages provide the library versions that the program needs.
holds() { # PROGRAM DEPENDS
	local library version package needs
	needs=$("${gnu[$arch]}-objdump" --private-headers "$1" |
		sed -nE 's/^ +0x[0-9a-f]+ 0x[0-9a-f]+ [0-9]+ ([A-Z]+)_([0-9.]+)$/\1 \2/p' | sort --unique)
	while read -r library version; do
		case "$library" in
		GLIBC) package=libc6 ;;
		GCC) package=libgcc-s1 version='' ;; # every version of the package has it
		LIBVIRT) package=libvirt0 ;;
		*) die "${1##*/} needs ${library:-nothing}, and this script does not know the package that provides it" ;;
		esac
		[[ ", $2," =~ ", $package"(" (>= "([^\)]+)")")?, ]] ||
			die "${1##*/} needs $package, which is missing from \"depends\" for $arch in its Cargo.toml"
		dpkg --compare-versions "${BASH_REMATCH[2]}" ge "$version" ||
			die "${1##*/} needs $package (>= $version), but \"depends\" for $arch in its Cargo.toml allows older versions: ${BASH_REMATCH[2]:-any}"
	done <<< "$needs"
}

# A static waifuctl and provider, for machines without Debian. They query the name servers of /etc/resolv.conf themselves, so they
# cannot resolve names that only the machine's resolver knows. The packaged programs use the machine's resolver.
static() {
	local upper=${musl//-/_}
	# Rust includes the C library. Without these, the crates with C code would look for musl-gcc, also on this architecture.
	export "CARGO_TARGET_${upper^^}_LINKER=${gnu[$arch]}-gcc" "CC_$upper=${gnu[$arch]}-gcc"
	cargo build --quiet --locked --release --manifest-path "$root/Cargo.toml" --target "$musl" --package waifuctl --package $provider
	install -m 755 "$target/$musl/release/waifuctl" "$out/waifuctl-static-$arch"
	! readelf --program-headers "$out/waifuctl-static-$arch" | grep -q INTERP || die "waifuctl is not static"
	echo "$out/waifuctl-static-$arch"
}

has_all
if [ -n "$check" ]; then
	[ "$arch" = "$own" ] || cross
	exec cargo check --locked --manifest-path "$root/Cargo.toml" --target "${triple[$arch]}" "${crates[@]}"
fi
tool
build
lay_out
deb node waifud
deb ctl waifuctl
witness
version=$(dpkg-deb --field "${debs[0]}" Version)
opentofu
if [ -n "$dev" ]; then
	archive "$programs/$provider"
elif has_std "$musl"; then
	static
	archive "$target/$musl/release/$provider"
else
	echo "package: the packages are written, but not the static waifuctl and the provider's archive. For those: rustup target add $musl" >&2
fi
[ -z "$repository" ] || "$here/repository.sh" "${signing[@]}" "$repository" "${debs[@]}"
