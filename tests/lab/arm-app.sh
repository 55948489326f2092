#!/usr/bin/env bash
# arm-app.sh: builds the template `apps` for arm64, and boots it with UEFI in plain QEMU until Docker answers on its console.
# The guest's network leads nowhere.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
"$here/install.sh" --for arm
"$here/install.sh" --for apps
image=$("$here/apps-image.sh" --arch arm64)
work=$(mktemp -d) && trap 'rm -rf "$work"' EXIT
cd "$work"
truncate -s 2G data.raw
touch console

# The first line starts the console's shell.
type_commands() {
	for _ in {1..900}; do
		! grep -aq 'is up after\|cannot run' console || break
		sleep 1
	done
	echo
	echo 'until grep -q "API listen" /run/messages; do sleep 3; done; docker version -f "Docker runs on {{.Server.Arch}}"; poweroff'
}

# Pointer authentication is slow to emulate.
timeout 900 qemu-system-aarch64 -machine virt -cpu max,pauth=off -m 1G -nodefaults -display none -no-reboot -serial stdio \
	-drive if=pflash,format=raw,readonly=on,file=/usr/share/AAVMF/AAVMF_CODE.fd \
	-drive if=pflash,format=raw,snapshot=on,file=/usr/share/AAVMF/AAVMF_VARS.fd \
	-drive "file=$image,if=none,id=root,snapshot=on" -device virtio-blk,drive=root,bootindex=0 \
	-drive file=data.raw,format=raw,if=none,id=data -device virtio-blk,drive=data,serial=data \
	-netdev user,id=net,restrict=on -device virtio-net,netdev=net,romfile= -device virtio-rng < <(type_commands) > console ||
	{ tail -n 30 console && echo "arm-app: the guest did not power off" >&2 && exit 1; }
grep -ao 'Docker runs on arm64' console || { tail -n 30 console && echo "arm-app: Docker did not answer" >&2 && exit 1; }
