# shellcheck shell=dash disable=SC2154,SC3040
# The part of `app` that handles sent files: it unpacks and checks them in a staging area, and installs them in /srv.
# Lists of paths are relative to /srv, and go through xargs, so that no file costs a process.

each() { tr '\n' '\0' | xargs -0 -r -n 500 "$@"; }

# Prints the kind, the mode and the hash of those paths on stdin that exist in the present directory.
describe() {
	local path
	while IFS= read -r path; do
		if [ -L "$path" ] || [ -e "$path" ]; then printf '%s\n' "$path"; fi
		if [ ! -L "$path" ] && [ -f "$path" ]; then printf '%s\n' "$path" >&4; fi
	done > "$stage/found" 4> "$stage/regular"
	each stat -c '/%f %a//%n//%N' < "$stage/found"
	each sha256sum < "$stage/regular"
}

not_linked() { [ ! -L "$1" ] || fail "a sent file would be written through the link ${1#./}" 'remove that link'; }

unpack() {
	local archive
	archive=$(jq -r '.archive // empty' "$stage/request.json") || fail 'the request is not valid JSON' 'update waifuctl'
	mkdir "$stage/tree"
	cd "$stage/tree" || exit
	if [ -n "$archive" ]; then
		[ "${archive%/*}" = /var/tmp ] && [ -f "$archive" ] || fail 'the archive is not in /var/tmp of the VM' 'send it again'
		mv "$archive" "$stage/archive"
		# This tar cuts `/` and `../` from names, with a warning. It creates symbolic links last, so it follows none.
		if ! tar -x --numeric-owner -f "$stage/archive" 2> "$tmp/tar" || [ -s "$tmp/tar" ]; then
			cat "$tmp/tar"
			fail 'the archive is damaged, has a path outside the project, or does not fit on the data disk' 'waifuctl compose ps NAME shows the free space'
		fi
		rm "$stage/archive"
	fi
	query files -r write_texts "$stage/request.json" > "$stage/write"
	# shellcheck disable=SC1091
	. "$stage/write"
	rm "$stage/write"
	[ -z "$(find . -name '*
*')" ] || fail 'the name of a sent file has a line break' 'rename it'
	find . -mindepth 1 | describe | query files -Rs --slurpfile before "$(stored files.json)" --slurpfile request "$stage/request.json" \
		'record($before[0]; $request[0])' > "$stage/files.json"
}

# Writes the list of what to install, or fails if that would overwrite something of the guest.
compare() {
	cd /srv || exit
	query files -r to_inspect "$stage/files.json" | describe > "$stage/guest"
	each sh -c 'find "$@" -maxdepth 0 -type d -empty' - < "$stage/found" > "$stage/empty"
	query files --slurpfile before "$(stored files.json)" --rawfile guest "$stage/guest" --rawfile empty "$stage/empty" \
		'installation($before[0]; $guest; $empty)' "$stage/files.json" > "$stage/installation.json"
}

# Runs Compose on the staged stack. It sees /srv as it will be, so the paths in its answers and errors are the real ones.
staged_compose() {
	eval "set -- $(query stack -r command "$stage/stack.json") \"\$@\""
	long unshare -m sh -c 'mount -t overlay -o "lowerdir=$0:/srv" overlay /srv && cd / && exec "$@"' "$stage/new" "$@"
}

check() {
	local dotenv device old
	rm -rf "$stage"
	mkdir -p "$stage" /srv
	cat > "$stage/request.json"
	unpack
	compare
	# A build reads the sent files, and not those of the guest.
	[ -d "$state/tree" ] || query files --slurpfile before "$(stored files.json)" --rawfile guest "$stage/guest" \
		'adopted($before[0]; $guest)' "$stage/files.json" | save "$stage/files.json"
	cp -al "$stage/tree" "$stage/new"
	cd "$stage/new" || exit
	query files -r --slurpfile installation "$stage/installation.json" \
		'([sent | select(.value.kind != "directory") | {key, value: true}] | from_entries)
		| reduce $installation[0][].path as $path (.; .[$path] = false) | to_entries[] | select(.value) | "." + .key[4:]' "$stage/files.json" | each rm
	cd /

	old=$(stored stack.json)
	dotenv=$stage/tree/app/.env
	[ -f "$dotenv" ] || dotenv=/dev/null
	query daemon --slurpfile known "$(stored registries.json)" '.registries // {} | merged_registries($known[0])' "$stage/request.json" |
		save "$stage/registries.json"
	query stack --slurpfile old "$old" --slurpfile record "$stage/files.json" --rawfile dotenv "$dotenv" \
		'draft($old[0]; $record[0]; $dotenv)' "$stage/request.json" > "$stage/stack.json"
	rm "$stage/request.json"
	if ! staged_compose config --format json > "$stage/config.json" 2> "$tmp/log"; then
		cat "$tmp/log"
		fail 'Compose does not accept the files' 'correct them; `docker compose config` shows the same error'
	fi
	query stack --slurpfile old "$old" --slurpfile record "$stage/files.json" --slurpfile config "$stage/config.json" \
		'completed($old[0]; $record[0]; $config[0])' "$stage/stack.json" | save "$stage/stack.json"
	query stack -r 'services | devices' "$stage/stack.json" | while IFS= read -r device; do
		[ -e "$device" ] || printf '%s\n' "$device"
	done > "$tmp/missing"
	query stack --rawfile missing "$tmp/missing" 'refuse_hardware($missing)' "$stage/stack.json"

	await_docker
	{
		containers "$stage/stack.json"
		api /images/json /volumes /networks
	} > "$tmp/docker"
	{
		[ ! -e "$state/down" ] || echo 'the stack is down'
		[ ! -e "$state/unfinished" ] || echo 'the last up has not finished'
	} > "$tmp/unfinished"
	query stack --slurpfile old "$old" --slurpfile before "$(stored files.json)" --slurpfile record "$stage/files.json" \
		--slurpfile docker "$tmp/docker" --slurpfile new "$stage/registries.json" --slurpfile known "$(stored registries.json)" \
		--rawfile log "$tmp/log" --rawfile unfinished "$tmp/unfinished" --argjson cpus "$(nproc)" \
		'plan($old[0]; $before[0]; $record[0]; $docker | {containers: .[0], images: .[1], volumes: .[2].Volumes, networks: .[3]};
			$new + $known; $log; $cpus; $unfinished)' "$stage/stack.json" | save "$stage/plan.json"
	cat "$stage/plan.json" > "$tmp/answer"
}

staged() { [ -e "$stage/plan.json" ] || fail 'no files have passed the checks' 'waifuctl compose up'; }

# Files are written in place, because a container that mounts one file holds its inode.
install_files() {
	compare
	query files --slurpfile before "$(stored files.json)" --slurpfile installation "$stage/installation.json" \
		'while_writing($before[0]; $installation[0])' "$stage/files.json" | save "$state/files.json"
	query files -r 'map(select(.remove and .directory)) | names' "$stage/installation.json" | each rmdir
	query files -r 'map(select(.remove and (.directory | not))) | names' "$stage/installation.json" | each rm
	query files -r names "$stage/installation.json" |
		each sh -o pipefail -c 'tar -c --no-recursion -C "$0" "$@" | tar -x --overwrite --numeric-owner' "$stage/tree"
	cd /
	rm -rf "$state/tree" "$stage/plan.json"
	if jq -e '.builds != {}' "$stage/stack.json" > /dev/null; then mv "$stage/tree" "$state/tree"; fi
	sync -f /srv
	save "$state/files.json" < "$stage/files.json"
}

files() {
	query files -r 'sent | select(.value.kind == "file").key' "$state/files.json" | while IFS= read -r path; do
		if [ ! -L "$path" ] && [ -f "$path" ]; then printf '%s\n' "$path"; fi
	done | each sh -c 'find "$@" -size -1048577c' - | while IFS= read -r path; do printf '%s\0' --rawfile "$path" "$path"; done |
		xargs -0 -r -x -n 60 jq -nc '$ARGS.named' |
		query files -n --slurpfile stack "$stack" --slurpfile record "$state/files.json" \
			--slurpfile registries "$(stored registries.json)" 'exported($stack[0]; $record[0]; $registries[0])' >&3
	: > "$tmp/answer"
}
