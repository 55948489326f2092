#!/usr/bin/env bash
# witness.sh: package-test.sh runs this inside the machine at the end. It replaces the package waifud with waifud-witness, which
# then joins a host that runs beside it from a copy of the program.
set -euo pipefail

apt-get install --yes waifud waifuctl
cp /usr/bin/waifud /root/waifud
apt-get install --yes waifud-witness
apt-get purge --yes waifud
[ -f /etc/waifud/waifud.toml ]
[[ $(dpkg-query --show --showformat='${Depends}' waifud-witness; ldd /usr/bin/waifud) != *@(libvirt|qemu)* ]]
[[ $(waifud init 2>&1 || true) == *'only for witnesses'* ]]

host() {
	/root/waifud --name n1 --data-dir /root/host --listen 127.0.0.1:7444 --api-listen 127.0.0.1:7444 --api-socket /root/host.sock \
		--hypervisor-uri test:///default "$@"
}
host init
host run &
for _ in {1..100}; do WAIFU_HOST=unix:/root/host.sock waifuctl cluster token create > /root/token && break || sleep 0.2; done
waifud join --witness --name witness --advertise 127.0.0.1:7443 --token-file /root/token
systemctl enable --now waifud
for _ in {1..100}; do waifuctl node label witness room=attic && break || sleep 0.2; done
[[ $(waifuctl node show witness) == *alive,witness*room=attic* ]]
