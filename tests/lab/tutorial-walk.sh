#!/usr/bin/env bash
# tutorial-walk.sh [DEBS]: runs the commands of node/docs/tutorial.md on three clean Debian 12 machines (walk.sh), and fails if
# they take longer than the page promises. Root. DEBS is a directory with the two packages; the default is packages of the
# programs that the tests run.
#
# What differs from a reader's run:
#   - There is no internet. apt has downloaded its packages before. The catalog's entry debian-12 names the lab's own Debian
#     image (debian-image.sh) on a web server in the machines' network, which waifud.toml allows.
#   - waifuctl gets --yes in place of answers, and n3 gets its own name and address.
#   - Where the page says to copy a file, to wait, or to switch a machine on, the script does that.
set -euo pipefail

page=tutorial.md
# shellcheck source=walk.sh
. "$(dirname "${BASH_SOURCE[0]}")/walk.sh"
promised_minutes=15
mirror=192.0.2.254

if [ "${1:-}" != walk ]; then
	prepare_packages "$@"
	prepare_debian rclone
	mkdir "$work/mirror"
	ln -s "$("$here/debian-image.sh")" "$work/mirror/debian-12.qcow2"
	walk
	exit
fi

# Runs a block of the page, and keeps what it prints in $work/printed.
follow() { # NODE HEADING N
	local commands
	commands=$(block "$2" "$3")
	echo "$commands" >> "$work/followed"
	[ "$1" != n3 ] || commands=$(as_node n3 <<< "$commands")
	on "$1" "waifuctl() { command waifuctl --yes \"\$@\"; }; $commands" | tee "$work/printed"
}
printed() { grep -q "$1" "$work/printed" || die "the commands did not print \"$1\""; } # TEXT
node_is() { on n1 'waifuctl node list' | grep -q "^$1.*$2"; }                          # NODE STATE
answers() { on n1 "curl --silent --head $1"; }                                         # URL

start_machines
ip address add "$mirror/24" dev walk0
python3 -m http.server --bind "$mirror" --directory "$work/mirror" 80 > /dev/null 2>&1 &
until_true 30 answers "http://$mirror/"
checksum=$(sha256sum < "$work/mirror/debian-12.qcow2")
began=$SECONDS

step "1. Install"
block "1. Install" 1 > "$work/followed"
on_all "$(block "1. Install" 1)"
for node in "${nodes[@]}"; do
	cat > "$work/$node/etc/waifud/catalog.toml" <<-END
		[[image]]
		name = "debian-12"
		user = "debian"
		x86_64.url = "http://$mirror/debian-12.qcow2"
		x86_64.sha256 = "${checksum%% *}"
	END
	sed -i "/^\[images\]/a catalog = \"/etc/waifud/catalog.toml\"\nallowed_hosts = [\"$mirror\"]" "$work/$node/etc/waifud/waifud.toml"
done

step "2. Make a cluster"
follow n1 "2. Make a cluster" 1
for node in n2 n3; do
	cp "$work/n1/root/token" "$work/$node/root/token"
	follow "$node" "2. Make a cluster" 2
done
for node in "${nodes[@]}"; do until_true 30 node_is "$node" alive; done
follow n1 "2. Make a cluster" 3

step "3. Create a VM"
for number in 1 2 3; do follow n1 "3. Create a VM" "$number"; done

step "4. Log in"
follow n1 "4. Log in" 1
printed "worth keeping"

step "5. Back it up"
follow n1 "5. Back it up" 1
until_true 30 answers "http://$(address n1):8000/"
follow n1 "5. Back it up" 2
printed web-1

step "6. Lose a node"
# The machine may end the command before it has returned.
follow n2 "6. Lose a node" 1 || true
wait "$(cat "$work/n2.pid")"
until_true 60 node_is n2 silent
follow n1 "6. Lose a node" 2
follow n1 "6. Lose a node" 3
printed "worth keeping"

step "7. Open it to the LAN"
follow n1 "7. Open it to the LAN" 1
block "7. Open it to the LAN" 2 | tee --append "$work/followed" | bash | tee "$work/printed"
printed "worth keeping"

step "8. Clean up"
switch_on n2
until_true 120 node_is n2 alive
until_true 60 status n1 web-1-old stopped
follow n1 "8. Clean up" 1
[ "$(on n2 'waifuctl list -o name')" = web-1 ] || die "web-1 is not the only VM"

skipped=$(awk '/^```/ { inside = !inside; next } inside' "$page" | grep --invert-match --fixed-strings --line-regexp --file "$work/followed") &&
	die "this script does not run: $skipped"
took=$((SECONDS - began))
echo "The tutorial took $took s."
[ "$took" -le $((promised_minutes * 60)) ] || die "the page promises $promised_minutes minutes"
finish
