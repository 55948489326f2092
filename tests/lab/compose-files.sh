#!/usr/bin/env bash
# compose-files.sh DIRECTORY: runs each Compose file below DIRECTORY through `app check`, in one emulated guest of the template `apps`.
#
# A file takes about 9 seconds of CPU time. It is sent with its own directory.
# `app check` includes `docker compose config`, so that runs alone only for a refused file.
# The script fails if `check` refuses a file that Compose accepts, unless the reason is hardware. The guest has no way out.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
[ -d "${1:-}" ] || { echo 'usage: compose-files.sh DIRECTORY' >&2 && exit 2; }
image=$("$here/apps-image.sh")
work=$(mktemp -d)
trap 'kill ${guest:+"$guest"} 2> /dev/null || true; rm -rf "$work"' EXIT

(cd "$1" && find . -type f \( -name '*compose*.yml' -o -name '*compose*.yaml' \) ! -name '*.override.*' ! -path '*/.*/*' | sort) > "$work/list"
[ -s "$work/list" ] || { echo "compose-files: $1 has no Compose files" >&2 && exit 1; }
cat > "$work/job" <<'END'
cd /var/tmp
while IFS= read -r file; do
	rm -rf one && mkdir one && cp -a "files/${file%/*}" one/app && tar -c -C one -f sent app
	if jq -n --arg name "${file##*/}" '{archive: "/var/tmp/sent", compose_files: [$name]}' | app check > answer 2> log; then
		result=accepted
	elif ! (cd one/app && docker compose --file "${file##*/}" config --quiet 2> /dev/null); then
		result=invalid
	elif jq -e '.error | test("needs (the device|a GPU runtime)")' answer > /dev/null; then
		result="hardware: $(jq -r .error answer)"
	else
		result="refused: $(cat answer log | tr '\n' ' ')"
	fi
	printf '\nRESULT %s\t%s\n' "$result" "${file#./}"
done < list
END
tar --create --file "$work/files.tar" --directory "$work" list job
tar --append --file "$work/files.tar" --directory "$1" --exclude .git --transform 's,^\.,files,S' .
truncate --size 4G "$work/data"
touch "$work/console"
mkfifo "$work/keys"
exec 3<> "$work/keys"
qemu-system-x86_64 -machine q35 -cpu max -m 1G -nodefaults -display none -serial stdio -no-reboot -device virtio-rng-pci \
	-nic user,model=virtio-net-pci,restrict=on -drive "file=$image,if=none,id=root,snapshot=on" -device virtio-blk-pci,drive=root,bootindex=0 \
	-drive "file=$work/data,format=raw,if=none,id=data,cache=unsafe" -device virtio-blk-pci,drive=data,serial=data \
	-drive "file=$work/files.tar,format=raw,if=none,id=files,readonly=on" -device virtio-blk-pci,drive=files <&3 > "$work/console" 2>&1 &
guest=$!

count() { grep -ac "^RESULT ${1:-}" "$work/console" || true; }
await() { # COMMAND...
	local deadline=$((SECONDS + 600))
	until "$@"; do
		if ((SECONDS > deadline)) || [ ! -e /proc/$guest ]; then
			tail -n 20 "$work/console" >&2
			echo 'compose-files: the guest does not go on' >&2 && exit 1
		fi
		sleep 1
	done
}
reached() { (($(count) >= $1)); }

await grep -aq 'is up after' "$work/console"
echo >&3
await grep -aq '# ' "$work/console"
echo 'tar -x -f /dev/vdc -C /var/tmp && sh /var/tmp/job' >&3
total=$(wc -l < "$work/list")
for ((done = 1; done <= total; done++)); do
	await reached $done
	((done % 20)) || echo "$done of $total after $SECONDS s" >&2
done

tr -d '\r' < "$work/console" | sed -nE 's/^RESULT ((hardware|refused).*)\t(.*)/\3: \1/p'
echo "$total files: $(count accepted) accepted, $(count invalid) refused by Compose too, $(count hardware) refused for hardware," \
	"$(count refused) refused for another reason"
[ "$(count refused)" = 0 ]
