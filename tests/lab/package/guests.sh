#!/usr/bin/env bash
# guests.sh: package-test.sh runs this inside the machine after first.sh has created a cluster. It starts a guest and checks
# that it can be backed up, and survives a restart, an upgrade and a hanging daemon.
#
# Each check is on its own line, because `set -e` ignores failures before && and after !.
set -euo pipefail

fails() { if "$@"; then echo "this should have failed: $*" && return 1; fi; }
until_true() { # SECONDS COMMAND...
	local end=$((SECONDS + $1))
	until "${@:2}"; do [ "$SECONDS" -lt "$end" ] || { echo "timed out: ${*:2}" && exit 1; }; sleep 0.2; done
}

# A guest starts although the unit is sandboxed.
waifuctl template add tiny --file /root/tiny.qcow2
waifuctl create -t tiny -n one -m 256M
runs() { [ "$(waifuctl ls --columns name,status)" = "$(printf 'one\trunning')" ]; }
guest() { pgrep --full 'qemu-system.*guest=ec2'; }
pid=$(guest)
daemon() { systemctl show -P MainPID waifud; }

# The sandbox also allows backups, restores and imports, and giving a VM back.
waifuctl backup target add nas /srv/backups --yes > /dev/null
waifuctl backup create one
waifuctl backup verify one
waifuctl backup restore one --as two --no-start --yes
waifuctl release two --yes
waifuctl import libvirt two --yes
waifuctl delete two --disks --yes
[ -z "$(ls /var/lib/libvirt/images)" ]
waifuctl import /root/tiny.qcow2 --name three --memory 256M --no-start --yes
waifuctl delete three --now --yes

# After a restart and after an upgrade, the daemon is a new process and the guest is the same.
before=$(daemon)
systemctl restart waifud
[ "$(daemon)" != "$before" ]
[ "$(guest)" = "$pid" ]
before=$(daemon)
dpkg --install /srv/waifud/pool/waifud_*.deb
[ "$(daemon)" != "$before" ]
[ "$(guest)" = "$pid" ]
[ "$(systemctl is-active waifud)" = active ]

# systemd restarts a hanging daemon, here after 6 s instead of a minute.
mkdir -p /run/systemd/system/waifud.service.d
printf '[Service]\nWatchdogSec=6s\n' > /run/systemd/system/waifud.service.d/short.conf
systemctl daemon-reload && systemctl restart waifud
before=$(daemon)
kill -STOP "$before"
restarted() { [ "$(daemon)" != "$before" ] && [ "$(systemctl is-active waifud)" = active ]; }
until_true 60 restarted
[ "$(systemctl show -P NRestarts waifud)" = 1 ]
[ "$(guest)" = "$pid" ]
journalctl --unit waifud --output cat | grep -i 'watchdog timeout' > /dev/null

# While the daemon runs, neither stopping the unit nor `waifud stop-guests` stops guests.
fails systemctl stop waifud-guests
fails waifud stop-guests
[ "$(guest)" = "$pid" ]
until_true 60 runs
# Next, the host shuts down.
