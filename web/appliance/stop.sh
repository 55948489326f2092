#!/bin/sh
# Runs at shutdown, and ends within 50 seconds. dockerd stops the containers itself, so their restart policy starts them at the next boot.

ends() { # PID SECONDS
	deadline=$(($(date +%s) + $2))
	while [ "$(date +%s)" -lt $deadline ]; do
		grep -qs '^State:.[^Z]' "/proc/$1/status" || return 0
		sleep 0.2
	done
	return 1
}

echo "Stopping the containers"
if pid=$(cat /run/docker.pid 2> /dev/null); then
	kill "$pid"
	ends "$pid" 40 || echo "Some containers have not stopped in time, and are killed"
fi
kill -TERM -1
sleep 0.3
kill -KILL -1
sync
# A mount of a killed container may still be writable. The kernel's emergency remount ignores that.
mount -o remount,ro / 2> /dev/null || { echo u > /proc/sysrq-trigger && sleep 1; }
