#!/bin/sh
# Mounts the virtual file systems and sets the kernel up, before init starts the services. It waits for nothing.

mount -t tmpfs -o nosuid,nodev,mode=755 run /run
mount -t tmpfs -o nosuid,nodev tmp /tmp
mkdir /dev/mqueue /dev/pts /dev/shm /run/appliance /run/lock /run/sshd
mkfifo /run/appliance/ready
mount -t devpts -o nosuid,noexec,gid=5,mode=620 devpts /dev/pts
mount -t mqueue -o nosuid,nodev,noexec mqueue /dev/mqueue
mount -t tmpfs -o nosuid,nodev shm /dev/shm
mount -t cgroup2 -o nosuid,nodev,noexec,nsdelegate cgroup2 /sys/fs/cgroup
# Init's services get a group apart from the containers, whose caches `service trim` must leave alone.
mkdir /sys/fs/cgroup/system
echo +memory > /sys/fs/cgroup/cgroup.subtree_control
echo 1 > /sys/fs/cgroup/system/cgroup.procs
mount --make-rshared /
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr

# Opening one of these devices loads its module.
grep -v '^#' /usr/lib/modules/*/modules.devname | while read -r _ name number; do
	case $name in */*) mkdir -p "/dev/${name%/*}" ;; esac
	major=${number%:*}
	[ -e "/dev/$name" ] || mknod -m 600 "/dev/$name" "${major%"${major#?}"}" "${major#?}" "${number#*:}"
done
chmod 666 /dev/fuse /dev/net/tun

# As on Debian 13. Elasticsearch does not start with fewer memory maps.
sysctl -q -w vm.max_map_count=1048576 kernel.pid_max=4194304 fs.protected_hardlinks=1 fs.protected_symlinks=1
[ ! -d /sys/devices/system/memory ] || echo online > /sys/devices/system/memory/auto_online_blocks
/usr/sbin/modprobe -a button evdev
ip link set lo up
: > /run/resolv.conf

for tag in /sys/fs/virtiofs/*/tag; do
	[ -e "$tag" ] || continue
	read -r name < "$tag"
	mkdir -p "/mnt/$name" && mount -t virtiofs "$name" "/mnt/$name"
done

# A copy of a VM has another UUID, and must not share these with the original. The instance id would also change at each `reinit`.
id=$(cat /sys/class/dmi/id/product_uuid 2> /dev/null || cat /etc/machine-id 2> /dev/null || cat /proc/sys/kernel/random/uuid)
id=$(echo "$id" | tr -d -)
if ! grep -qsx "$id" /etc/machine-id; then
	rm -f /etc/ssh/ssh_host_*
	echo "$id" > /etc/machine-id
fi
