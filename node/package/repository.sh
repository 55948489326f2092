#!/usr/bin/env bash
# repository.sh [--key FILE] [--url URL] DIR DEBS...: adds Debian packages to a signed apt repository in DIR, and
# creates the repository if there is none. Any web server can serve DIR as it is. Prints the path of the file for
# /etc/apt/sources.list.d, which contains the repository's address and its public key.
#
#   --key  the OpenPGP secret key that signs the repository. If the file does not exist, a new key is written to it. The
#          default is ~/.config/waifud/repository.key. Keep this file: apt accepts no other key for the same repository.
#   --url  the address of DIR for the machines that install from it. The default is the address of the last run, or else DIR
#          itself as a file: address.
#
# Packages of other versions and architectures stay in the repository. The format is described in
# https://wiki.debian.org/DebianRepository/Format. The indexes are written here, because the programs for that
# (apt-ftparchive, dpkg-scanpackages) belong to packages that a usual Debian lacks.
set -euo pipefail

die() { echo "repository: $*" >&2 && exit 1; }

key=${XDG_CONFIG_HOME:-${HOME:-/root}/.config}/waifud/repository.key url=''
while [[ ${1:-} == --* ]]; do
	case "$1" in
	--key) key=$(realpath -m "${2:?}") && shift 2 ;;
	--url) url=${2:?} && shift 2 ;;
	*) sed -n '2,/^set -/s/^# \{0,1\}//p' "$0" >&2 && exit 2 ;;
	esac
done
[ $# -ge 2 ] || die "name the repository's directory and at least one package"
for tool in gpg gpg-agent; do
	command -v $tool > /dev/null || die "$tool is missing: apt-get install gpg gpg-agent"
done
umask 022
mkdir -p "$1" && dir=$(realpath "$1") && shift
release=$dir/dists/stable
source=$dir/waifud.sources

# A keyring of its own: neither the user's keys nor their configuration affect the result.
GNUPGHOME=$(mktemp -d)
export GNUPGHOME
trap 'gpgconf --kill all; rm -rf "$GNUPGHOME"' EXIT
if [ -e "$key" ]; then
	gpg --batch --quiet --import "$key" || die "$key is not an OpenPGP secret key"
else
	gpg --batch --quiet --passphrase '' --quick-generate-key 'waifud packages' ed25519 sign never 2> "$GNUPGHOME/log" ||
		die "no key could be created: $(cat "$GNUPGHOME/log")"
fi
[ ! -e "$release/InRelease" ] || gpg --batch --verify "$release/InRelease" 2> /dev/null ||
	die "$dir is signed with another key than $key. Name the right one with --key. If it is lost, delete $release: then every" \
		"machine needs the new waifud.sources"
if [ ! -e "$key" ]; then
	mkdir -p "$(dirname "$key")"
	(umask 077 && gpg --batch --armor --export-secret-keys > "$key.new") && mv "$key.new" "$key"
	echo "repository: created the key $key; keep a copy of it" >&2
fi

# Replaces a file in one step, because clients may read it at any time.
replace() { # FILE, with the new contents on standard input
	cat > "$1.new" && mv "$1.new" "$1"
}

mkdir -p "$dir/pool"
for deb in "$@"; do cp "$deb" "$dir/pool/new" && mv "$dir/pool/new" "$dir/pool/${deb##*/}"; done

# The index of an architecture: each package's control file, with the package's place and hash.
index() { # ARCH
	local deb
	cd "$dir"
	for deb in pool/*_"$1".deb; do
		# cargo-deb ends the control file with an empty line, which would end the package's entry here.
		dpkg-deb --field "$deb" | sed '/^$/d'
		printf 'Filename: %s\nSize: %s\nSHA256: %s\n\n' "$deb" "$(stat --format %s "$deb")" "$(sha256sum "$deb" | cut -d ' ' -f 1)"
	done
}

mapfile -t archs < <(for deb in "$dir"/pool/*.deb; do dpkg-deb --field "$deb" Architecture; done | sort -u)
hashes=''
for arch in "${archs[@]}"; do
	place=main/binary-$arch
	mkdir -p "$release/$place/by-hash/SHA256"
	(index "$arch") | replace "$release/$place/Packages"
	hash=$(sha256sum "$release/$place/Packages" | cut -d ' ' -f 1)
	# A client that has read the previous InRelease still finds the index that it names. Old indexes are small and stay.
	cp "$release/$place/Packages" "$release/$place/by-hash/SHA256/$hash"
	hashes+=$(printf '\n %s %s %s' "$hash" "$(stat --format %s "$release/$place/Packages")" "$place/Packages")
done

replace "$release/Release" <<END
Origin: waifud
Label: waifud
Suite: stable
Codename: stable
Date: $(LC_ALL=C date --utc '+%a, %d %b %Y %T UTC')
Architectures: ${archs[*]}
Components: main
Acquire-By-Hash: yes
SHA256:$hashes
END
gpg --batch --quiet --clearsign < "$release/Release" | replace "$release/InRelease"

[ -n "$url" ] || url=$(sed -n 's/^URIs: //p' "$source" 2> /dev/null) || true
# The format of an embedded key: sources.list(5), Signed-By. An empty line is a dot.
replace "$source" <<END
Types: deb
URIs: ${url:-file:$dir}
Suites: stable
Components: main
Signed-By:
$(gpg --batch --armor --export | sed 's/^$/./; s/^/ /')
END
echo "$source"
