#!/usr/bin/env bash
# Runs in machine.sh's machine with ZFS: starts udev, and creates the zpools `tank` and `wide` in memory.
set -euo pipefail

# The other rules probe each new volume, which takes long on an emulated CPU.
find /lib/udev/rules.d -type f ! -name '*zvol*' ! -name '50-udev-default.rules' -delete
/lib/systemd/systemd-udevd --daemon
modprobe zfs
truncate --size=2G /tmp/tank
zpool create -m none tank /tmp/tank
truncate --size=256M /tmp/raidz1 /tmp/raidz2 /tmp/raidz3 /tmp/raidz4 /tmp/raidz5
zpool create -m none -o ashift=12 wide raidz1 /tmp/raidz?
