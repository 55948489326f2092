#!/usr/bin/env bash
# app-images.sh: container images and servers for the tests of apps, from Debian's packages and without Docker. Root.
#
#   app-images.sh                                    prints a directory with docker-registry, pebble and ganesha.nfsd in usr/bin
#   app-images.sh push HOST:PORT NAME:TAG [VERSION]  pushes an image over HTTP; its variable VERSION is 1 by default
#   app-images.sh mirror                             prints the path of an apt repository with Debian 13's Docker and guest agent
#
# All images have busybox. `web` serves /srv on port 80, `shop` also has psql, `postgres` has a database that trusts everybody, and
# `caddy` has the paths of the official image. Layers are not compressed, and the database is initialised here, because the guests are
# emulated. The packages are only unpacked, so no service is installed.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
. "$here/cache.sh"
packages=(busybox-static caddy docker-registry pebble postgresql-15 postgresql-client-15 libpq5
	nfs-ganesha nfs-ganesha-vfs libnfsidmap1 libntirpc4.3 liburcu8 libwbclient0)
postgres=usr/lib/postgresql/15/bin
made=$images/containers-$(sha256sum < "${BASH_SOURCE[0]}" | cut -c1-16)

# Copies programs with their libraries. Those that were not downloaded come from this machine, which has them for libvirt.
copy_programs() { # LAYER PROGRAM...
	local library
	mkdir -p "$1"
	cp --parents "${@:2}" "$1"
	LD_LIBRARY_PATH=$PWD/usr/lib/x86_64-linux-gnu ldd "${@:2}" | grep -o '[[:space:]]/[^ ]*' | sort -u | while read -r library; do
		install -D "$library" "$1/${library#"$PWD/usr"}"
	done
}

build() {
	local layer data=layers/postgres/var/lib/postgresql/data
	apt-get -qq -o APT::Sandbox::User=root download "${packages[@]}"
	printf '%s\n' ./*.deb | xargs -I{} dpkg-deb --extract {} .

	mkdir -p layers/busybox/{bin,etc,root,srv,tmp}
	chmod 1777 layers/busybox/tmp
	cp bin/busybox layers/busybox/bin
	bin/busybox --list | grep -vx busybox | xargs -I{} ln -s busybox layers/busybox/bin/{}
	printf 'root:x:0:0::/root:/bin/sh\npostgres:x:65534:65534::/tmp:/bin/sh\n' > layers/busybox/etc/passwd

	copy_programs layers/caddy usr/bin/caddy
	copy_programs layers/psql $postgres/psql
	copy_programs layers/postgres $postgres/postgres
	mkdir -p layers/postgres/usr/lib/postgresql/15/lib
	cp --recursive --parents usr/share/postgresql/15/timezonesets layers/postgres
	mkdir -p $data
	# initdb refuses root, and a real other user may be unable to enter the cache.
	LD_LIBRARY_PATH=$PWD/usr/lib/x86_64-linux-gnu TZ=GMT unshare --map-user=65534 --map-group=65534 \
		$postgres/initdb --username=postgres --auth=trust --no-locale --no-sync --wal-segsize=1 "$PWD/database" > /dev/null
	cp --archive database/. $data
	echo 'host all all all trust' > $data/pg_hba.conf
	printf '%s\n' "listen_addresses = '*'" "unix_socket_directories = ''" 'shared_buffers = 16MB' 'autovacuum = off' 'jit = off' \
		> $data/postgresql.conf
	chown --recursive 65534:65534 $data

	for layer in layers/*; do tar --create --numeric-owner --directory "$layer" --file "${layer#*/}.tar" .; done
	rm -r ./*.deb database layers
}

mirror() {
	local file options=(-qq -o Dir::State="$PWD/apt" -o Dir::State::status=/dev/null -o Dir::Cache="$PWD/apt" -o Dir::Cache::Archives="$PWD"
		-o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- -o APT::Sandbox::User=root)
	mkdir -p apt/lists/partial partial
	"$here/debian-sources.sh" | sed 's/ bookworm/ trixie/' > sources.list
	apt-get "${options[@]}" update
	apt-get "${options[@]}" --download-only --no-install-recommends install docker.io docker-cli docker-compose qemu-guest-agent >&2
	for file in *.deb; do
		# Names with an epoch contain a percent sign, which is special in URLs.
		mv "$file" "${file%%_*}.deb"
		file=${file%%_*}.deb
		dpkg-deb --field "$file"
		printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$file" "$(stat --format %s "$file")" "$(sha256sum < "$file" | cut -c1-64)"
	done > Packages
	rm -r apt partial
}

# Runs a function in a new directory, unless that exists.
once() ( # DIRECTORY FUNCTION
	mkdir -p "$images"
	exec 9> "$images/.lock-containers" && flock 9
	[ ! -d "$1" ] || exit 0
	work=$(mktemp -d -p "$images")
	trap 'rm -rf "$work"' EXIT
	cd "$work"
	$2
	[ "$1" != "$made" ] || rm -rf "$images"/containers-* # earlier recipes
	mv "$work" "$1"
)

send() { curl --silent --show-error --fail --noproxy '*' "$@"; }

# Uploads a file, and prints its descriptor.
blob() { # URL FILE KIND
	local digest place
	digest=sha256:$(sha256sum < "$2" | cut -c1-64)
	place=$(send --request POST --write-out '%header{location}' "$1/blobs/uploads/") &&
		send --upload-file "$2" "$place&digest=$digest" &&
		echo "{\"mediaType\": \"application/vnd.oci.image.$3\", \"size\": $(stat --format %s "$2"), \"digest\": \"$digest\"}"
}

push() { # HOST:PORT NAME:TAG [VERSION]
	local url=http://$1/v2/${2%:*} type=application/vnd.oci.image.manifest.v1+json layer layers config
	# The first process of a container ignores SIGTERM unless it handles it, and httpd does not.
	local httpd='Cmd: ["httpd", "-f", "-h", "/srv"], StopSignal: "SIGKILL"'
	case ${2%:*} in
	web) layers=(busybox) config=$httpd ;;
	shop) layers=(busybox psql) config=$httpd ;;
	postgres)
		layers=(busybox postgres)
		config='Cmd: ["postgres", "-D", "/var/lib/postgresql/data"], User: "postgres", StopSignal: "SIGINT", Volumes: {"/var/lib/postgresql/data": {}}'
		;;
	caddy)
		layers=(busybox caddy)
		config='Cmd: ["env", "XDG_DATA_HOME=/data", "caddy", "run", "--config", "/etc/caddy/Caddyfile", "--adapter", "caddyfile"]'
		;;
	*) echo "app-images: there is no image ${2%:*}" >&2 && exit 2 ;;
	esac
	work=$(mktemp -d)
	trap 'rm -rf "$work"' EXIT
	for layer in "${layers[@]}"; do blob "$url" "$made/$layer.tar" layer.v1.tar; done > "$work/layers"
	jq --slurp "{architecture: \"amd64\", os: \"linux\", rootfs: {type: \"layers\", diff_ids: map(.digest)},
		config: {Env: [\"PATH=/bin:/usr/bin:/$postgres\", \"VERSION=${3:-1}\"], $config}}" "$work/layers" > "$work/config"
	config=$(blob "$url" "$work/config" config.v1+json)
	jq --slurp "{schemaVersion: 2, mediaType: \"$type\", config: $config, layers: .}" "$work/layers" |
		send --request PUT --header "Content-Type: $type" --data-binary @- "$url/manifests/${2#*:}"
}

once "$made" build
case ${1:-} in
'') echo "$made" ;;
push) push "${@:2}" ;;
mirror)
	once "$made/mirror" mirror
	echo "$made/mirror"
	;;
*) sed -n '2,/^set -/s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2 && exit 2 ;;
esac
