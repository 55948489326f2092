#!/usr/bin/env bash
# app-program.sh [TEST...]: tests the guest's program `app` with the Docker of the template `apps`. Root.
#
# The "VM" is a set of namespaces with a tmpfs as its data disk, so nothing is emulated, and killing its first process cuts the power.
# It has one network card. At its other end are this script and a registry, in a network namespace without a way out.
# $APPS_ROOT may name a directory that `build.sh --keep` has filled; by default it is that of apps-image.sh.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
source=$here/../../web/appliance
PATH=$PATH:/usr/sbin:/sbin
registry=198.51.100.1:5000 address=198.51.100.2
web=$registry/web:1

if [ $$ != 1 ]; then
	if [ -z "${APPS_ROOT:-}" ]; then
		image=$("$here/apps-image.sh")
		APPS_ROOT=$(echo "${image%-*}"-*.tree)
	fi
	servers=$("$here/app-images.sh") work=$(mktemp -d)
	cgroup=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)/app-program-$$
	export APPS_ROOT servers work cgroup
	mkdir "$cgroup"
	trap 'echo 1 > "$cgroup/cgroup.kill"; until grep -qx "populated 0" "$cgroup/cgroup.events"; do sleep 0.1; done
		rmdir "$work"; find "$cgroup" -depth -type d -delete' EXIT
	unshare --net --pid --mount-proc --kill-child "$here/${0##*/}" "$@"
	exit
fi

# The first process of the VM.
init() {
	mount --rbind "$work/disk" "$work/root"
	cd "$work/root"
	mount -t overlay -o "lowerdir=$work/own:$APPS_ROOT/usr" overlay usr
	mount -t proc proc proc
	mount -t sysfs sys sys
	mount -t cgroup2 cgroup2 sys/fs/cgroup
	mount -t tmpfs run run
	mount -t tmpfs dev dev
	cp -a /dev/{null,zero,full,random,urandom,tty} dev
	pivot_root . mnt
	exec /usr/bin/env -i PATH=/usr/sbin:/usr/bin /bin/sh -c 'umount -l /mnt; mount --make-rshared /; ip link set lo up; touch /run/ready
		until ip route | grep -q default; do sleep 0.1; done
		app boot > /run/boot.log 2>&1 && touch /run/boot.done &
		while :; do app dockerd >> /run/docker.log 2>&1; sleep 0.2; done'
}

vm() { nsenter --target "$first" --all --root --wd /usr/bin/env -i PATH=/usr/sbin:/usr/bin "$@"; }
app() { vm app "$@" 2>> "$work/log"; }

eventually() { # COMMAND...
	local deadline=$((SECONDS + 90))
	until "$@" > /dev/null 2>&1; do
		((SECONDS < deadline)) || die "never true: $*"
		sleep 0.2
	done
}

power_on() {
	export -f init
	(echo $BASHPID > "$cgroup/cgroup.procs" && exec unshare --net --pid --mount --cgroup --uts --ipc --kill-child bash -ec init) 2>> "$work/log" &
	machine=$!
	eventually pgrep --parent $machine
	first=$(pgrep --parent $machine)
	eventually test -e "/proc/$first/root/run/ready"
	ip link add vm mtu 1400 type veth peer name eth0 mtu 1400 netns "$first"
	ip address add 198.51.100.1/24 dev vm
	ip link set vm up
	vm sh -ec "ip address add $address/24 dev eth0; ip link set eth0 up; ip route add default via 198.51.100.1"
	eventually vm test -e /run/boot.done
}

power_off() {
	ip link delete vm
	kill -KILL "$first"
	wait "$machine" 2> /dev/null || true
}
power_cut() { power_off && power_on; }

new_vm() {
	[ -z "${first:-}" ] || { power_off && umount "$work/disk"; }
	mount -t tmpfs -o size=400M,mode=755 data "$work/disk"
	mkdir -p "$work/disk"/{dev,mnt,proc,root,run,srv,sys,tmp,usr,var/lib,var/tmp}
	cp -a "$APPS_ROOT/usr/share/factory/etc" "$work/disk"
	for name in bin sbin lib lib64; do ln -s usr/$name "$work/disk/$name"; done
	ln -s /run "$work/disk/var/run"
	echo '127.0.0.1 localhost' > "$work/disk/etc/hosts"
	echo 'nameserver 198.51.100.1' > "$work/disk/etc/resolv.conf"
	rm -rf "$work/client" && mkdir -p "$work/client/app" && cd "$work/client/app"
	: > "$work/log"
	push web:1 1
	power_on
}

die() {
	tail -n 30 "$work/log" >&2
	vm sh -c 'cat /run/boot.log; tail -n 5 /run/docker.log; app status' >&2 || true
	echo "app-program: failed at line ${BASH_LINENO[-3]:-} of $test: $*" >&2
	exit 1
}
same() { [ "$1" = "$2" ] || die "expected '$2', got '$1'"; }
holds() { jq --exit-status "$1" <<< "${2:-$answer}" > /dev/null || die "expected $1 of ${2:-$answer}"; }
does() { answer=$("$@") || die "$* has failed: $answer"; }
refuses() { # PATTERN COMMAND...
	! answer=$("${@:2}") || die "${*:2} has not failed: $answer"
	holds "(.error | test(\"$1\")) and .remedy != \"\""
}

push() { "$here/app-images.sh" push $registry "$@"; }
page() { curl --silent --noproxy '*' --max-time 5 "http://$address:${2:-8080}/$1"; }
open() { page '' "$1" > /dev/null || die "port $1 is closed"; }
closed() { same "$(page '' "$1" > /dev/null && echo open || echo "error $?")" 'error 7'; }
inside() { app compose exec -T "$@"; }
ids() { vm docker ps --all --quiet --no-trunc --filter "label=com.docker.compose.service=$1"; }
state_is() { app status | jq --exit-status ".health.state == \"$1\""; }

# Sends the present directory and its neighbours as an archive.
check() { # [MORE OF THE REQUEST]
	tar --create --directory .. --file "$work/disk/var/tmp/sent" .
	jq -n "{archive: \"/var/tmp/sent\", registries: {\"$registry\": {insecure: true}}} + ${1:-{\}}" | app check
}
check_text() { jq -n "$1" | app check; }
start() { does app fetch && app up "${1:-60}"; }
up() { does check "$@" && does start; }
no_changes() { does check "$@" && holds '.changes == []'; }

# A service that is healthy at once.
quick="image: $web, healthcheck: {test: [CMD, 'true'], interval: 1s}"

files_change_only_what_differs() {
	mkdir site ../shared
	echo one > site/index.html
	echo one > single
	echo mine > 'site/with space'
	echo near > ../shared/file
	ln -s index.html site/link
	install -m 600 -o 1000 <(echo secret) token
	printf '\xef\xbb\xbfGREETING=hello\r\n' > .env
	printf '\xef\xbb\xbfFROM_FILE=yes\r\n' > web.env
	printf 'services: {web: {environment: {EXTRA: "1"}}}\r\n' > compose.override.yml
	echo "services: {base: {$quick}}" > base.yaml
	echo "services: {other: {$quick, configs: [inline]}}
configs: {inline: {content: first}}" > other.yaml
	sed 's/$/\r/' > compose.yaml <<- END
		name: shop
		include: [other.yaml]
		services:
		  web:
		    extends: {file: base.yaml, service: base}
		    user: "1000"
		    env_file: web.env
		    environment: {GREETING: "\${GREETING:-none}", PRICE: "\$\$5", GIVEN: "\$GIVEN", UNSET: "\$NOT_SET"}
		    ports: ["8080:80"]
		    volumes: [./site:/srv, ./single:/single, ../shared:/shared, "data:/data", {type: bind, source: ./absent, target: /absent}]
		    secrets: [token]
		  tool: {$quick, profiles: [tools]}
		volumes: {data: {}}
		secrets: {token: {file: ./token}}
	END
	local options='{variables: {GIVEN: "a b", DOCKER_HOST: "tcp://127.0.0.1:9"}, profiles: ["tools"], origin: "laptop:/shop"}' other inode
	does app status && holds '.health.state == "empty" and .disk_size > .disk_free'
	does check "$options"
	holds '.paths == ["../shared", "absent", "single", "site", "token"] and .ports == ["8080/tcp"] and .ports_before == [] and .origin == null'
	holds '.images == ["'$web'"] and (.warnings | length == 1 and (.[0] | contains("NOT_SET")))'
	[ ! -e "$work/disk/var/tmp/sent" ] && [ ! -e "$work/disk/srv/app" ] || die 'check has left the archive, or has installed files'
	does start
	same "$(page link)" one
	same "$(inside web sh -c 'echo $GREETING,$FROM_FILE,$EXTRA,$PRICE,$GIVEN; cat /run/secrets/token /shared/file')" $'hello,yes,1,$5,a b\nsecret\nnear'
	same "$(inside web cat /sys/class/net/eth0/mtu)" 1400
	does app status && holds '.health == {state: "healthy", problems: []} and .outside == []
		and (.services[2] | .name == "web" and .ports == ["8080:80/tcp"] and (.since | fromdate) <= now)'
	no_changes "$options | del(.origin)" && holds '.origin == "laptop:/shop" and .ports_before == ["8080/tcp"]'
	does start
	does app files && holds '.origin == "laptop:/shop" and .files["../shared/file"] == "near\n" and .left_out == ["site/link"] and all(.registries[]; .auth == null)'

	other=$(ids other) inode=$(stat --format %i "$work/disk/srv/app/single")
	echo guest > "$work/disk/srv/app/site/with space"
	echo two > single
	does check "$options" && holds '.changes == ["file single", "service web"] and (.replaces_images | not)'
	does start
	same "$(inside web cat /single '/srv/with space')" $'two\nguest'
	same "$(ids other) $(stat --format %i "$work/disk/srv/app/single")" "$other $inode"

	echo guest > 'site/with space'
	no_changes "$options"
	echo client > 'site/with space'
	refuses 'site/with space' check
	echo mine > 'site/with space'
	echo guest > "$work/disk/srv/app/site/made" && echo client > site/made
	refuses site/made check
	rm site/made

	rm .env compose.override.yml site/index.html
	sed -i 's/name: shop/name: renamed/' compose.yaml
	sed -i s/first/second/ other.yaml
	echo file > absent
	up
	same "$(inside web sh -c 'echo $GREETING,$EXTRA; cat /srv/index.html /absent') $(inside other cat /inline)" $'none,\none\nfile second'
	same "$(ids tool)$(vm docker volume ls --quiet)" shop_data
	no_changes
}

checks_refuse_only_what_cannot_work() {
	service() { check_text "{files: {\"compose.yaml\": \"services: {web: {image: x, $1}}\"}}"; }
	refuses 'device /dev/ttyUSB7' service 'devices: [/dev/ttyUSB7]' && holds '.remedy | contains("waifuctl device add")'
	does service 'devices: [/dev/zero]'
	refuses GPU service 'runtime: nvidia'
	refuses GPU service 'deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}'
	refuses 'no service' service 'profiles: [off]'
	refuses 'does not accept' service 'bogus: hunter2' && holds 'tojson | contains("hunter2") | not'
	refuses 'no Compose file' check_text '{files: {a: ""}}'
	refuses outside check_text '{files: {"../../etc/x": ""}}'
	refuses outside check_text '{files: {"/etc/x": ""}}'
	refuses registry check_text '{registries: {"../x": {ca: ""}}}'
	refuses archive check_text '{archive: "/etc/passwd"}'
	touch x && tar --create --absolute-names --transform 's,^,../../,' --file "$work/disk/var/tmp/sent" x
	refuses outside check_text '{archive: "/var/tmp/sent"}'
	ln -s /etc link
	refuses link check '{files: {"link/x": ""}}'
	[ ! -e "$work/disk/etc/x" ] || die 'a file has left /srv'
	refuses 'no files' app up 5

	does service "ports: ['81:80', '82:80', '[::]:82:80', '5000-5010:5000-5010/udp', '127.0.0.1:90:80', '[::1]:91:80', '192.0.2.9:99:80', '70']"
	holds '.ports == ["81-82/tcp", "99/tcp", "5000-5010/udp"] and (.warnings | length == 1 and (.[0] | contains("net forward add NAME PORT")))'
	does service 'network_mode: host' && holds '.warnings[0] | contains("net forward add NAME PORT")'
	does check_text '{files: {".env": "COMPOSE_FILE=a.yml:b.yml\r\n", "a.yml": "services: {a: {image: a}}", "b.yml": "services: {b: {image: b}}"}}'
	holds '.images == ["a", "b"]'
	does service "build: ., volumes: ['.:/srv']" && holds '.contexts == {}'
	does service 'build: ./nowhere' && holds '.paths == ["nowhere"] and .contexts == {nowhere: ["Dockerfile"]}'
	refuses built app fetch
	does check_text "{files: {\"compose.yaml\": \"services: {web: {image: '$registry/web:none'}}\"}}"
	refuses pulled app fetch
}

foreign_files_work_here() {
	cat > compose.yaml <<- END
		services:
		  web: {$quick, ports: ["192.0.2.9:8080:80", "127.0.0.1:8081:80", "22:80"], networks: [proxy], volumes: ["kept:/kept"], logging: {driver: journald}}
		networks: {proxy: {external: true}}
		volumes: {kept: {external: true}}
	END
	ln -s /usr/bin/busybox "$work/disk/tmp/sh" && printf '#!/tmp/sh\nwhile sleep 1; do :; done\n' | install /dev/stdin "$work/disk/tmp/sshd"
	vm /tmp/sshd 2> /dev/null || true &
	does check '{networks: ["172.16.0.0/13"]}' && holds '.warnings | length == 4'
	vm pidof sshd > /dev/null
	does start
	open 8080 && open 22 && closed 8081
	! vm pidof sshd || die 'sshd still runs'
	[[ $(inside web ip -4 address show eth0) = *' 172.25.'* ]] || die 'the pools are not clear of the networks'
	power_cut
	vm test -e /run/app/no-sshd
	does app halt
	vm sh -c 'httpd -p 22'
	closed 22
}

builds_use_the_sent_files() {
	mkdir -p src/site && echo one > src/site/index.html && echo old > src/site/old
	printf 'FROM %s\r\nCOPY site /srv\r\n' $web > src/Dockerfile
	echo "services: {web: {${quick/image: $web/build: src}, ports: ['8080:80']}}" > compose.yaml
	up && same "$(page old)" old
	no_changes
	does app pull && holds '.newer == []'
	echo two > src/site/index.html
	does check && does app fetch
	echo one > src/site/index.html
	up && same "$(page '')" one
	rm src/site/old
	does check && holds '.replaces_images'
	does start
	same "$(inside web ls /srv)" index.html
	push web:1 2
	does app pull && holds '.newer == ["app-web"]'
	no_changes
	does app halt && does app switch && does app try 60 && does app resume
	same "$(inside web sh -c 'echo $VERSION; ls /srv')" $'2\nindex.html'
}

private_registries_are_remembered() {
	local private=198.51.100.1:5001
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry -addext subjectAltName=IP:198.51.100.1 \
		-keyout "$work/key" -out "$work/ca" 2> /dev/null
	perl -e 'print "ana:", crypt("hunter2", q($2b$04$abcdefghijklmnopqrstuu)), "\n"' > "$work/users"
	serve 5001 ", tls: {certificate: $work/ca, key: $work/key}" "auth: {htpasswd: {realm: test, path: $work/users}}"
	echo "services: {web: {${quick/$registry/$private}}}" > compose.yaml
	does check "{registries: {\"$private\": {ca: \"$(< "$work/ca")\"}}}"
	refuses pulled app fetch
	up "{registries: {\"$private\": {ca: \"$(< "$work/ca")\", auth: (\"ana:hunter2\" | @base64)}}}"
	no_changes '{registries: {}}'
	power_cut
	push web:1 2
	does app pull && holds '.newer | length == 1'
	same "$(vm stat -c %a /var/lib/app/registries.json /var/lib/app/docker/config.json)" $'600\n600'
}

data_and_state_survive() {
	push postgres:1
	cat > compose.yaml <<- END
		services:
		  first: {image: $web, command: [sh, -c, 'sleep 1; echo ran >> /log/lines'], volumes: [./log:/log]}
		  plain: {$quick, command: [sh, -c, 'echo plain >> /log/lines; exec httpd -f'], volumes: [./log:/log, /anonymous],
		    depends_on: {first: {condition: service_completed_successfully}}}
		  always: {${quick/web/postgres}, restart: always, user: root, command: [httpd, -f], stop_signal: SIGKILL}
		  retried: {$quick, restart: on-failure}
	END
	local lines=$work/disk/srv/app/log/lines
	up
	inside plain touch /anonymous/mine
	inside always touch /var/lib/postgresql/data/mine
	no_changes && does start
	power_cut && eventually state_is healthy
	same "$(xargs < "$lines")" 'ran plain ran plain'
	vm sh -c 'kill $(cat /run/docker.pid)'
	eventually awk 'END { exit NR != 6 }' "$lines" && eventually state_is healthy

	does app down
	power_cut
	same "$(vm docker ps --quiet)" ''
	does app status && holds '.health == {state: "down", problems: []} and all(.services[]; .state == "stopped")'
	does check && holds '.changes != []'
	does start
	same "$(vm docker inspect --format '{{.HostConfig.RestartPolicy.Name}}' app-always-1)" always
	does app down
	vm docker system prune --all --volumes --force > /dev/null
	does app down
	up
	inside plain test -e /anonymous/mine && inside always test -e /var/lib/postgresql/data/mine || die 'an anonymous volume is lost'
}

failures_are_named() {
	service() { echo "services: {web: {image: $web, $1}}" > compose.yaml && does check; }
	service "command: [sh, -c, 'echo last words; exit 3']"
	refuses 'web has failed with exit code 3' start 600
	grep -q 'last words' "$work/log" || die 'the log of the service is missing'
	does app status && holds '.health == {state: "unhealthy", problems: ["web has failed with exit code 3"]}'
	service "command: ['false'], restart: always"
	refuses 'web keeps restarting' start 600
	does app status && holds '.health.problems == ["web keeps restarting"] and .services[0].restarts >= 3'
	service "healthcheck: {test: [CMD, 'false'], interval: 1s, retries: 1}"
	refuses 'web is unhealthy' start 600
	grep -q '^The last check of web has exited with 1' "$work/log" || die 'the output of the check is missing'
	service "command: [sh, -c, 'trap exit TERM; while sleep 0.1; do :; done'], restart: always, healthcheck: {test: [CMD, 'true'], interval: 1s}"
	does start && does app compose stop
	does app status && holds '.health.problems == ["web is stopped"]'
	does check && holds '.changes == ["service web"]'
	service ''
	refuses 'web has not become healthy in time' start 1
	does app status && holds '.health.state == "starting"'
	no_changes && does start
	does app status && holds '.services[0] | .state == "running" and now - (.since | fromdate) >= 30'

	# These namespaces have no memory controller, so this line imitates the kernel's.
	local kill
	kill="[  100.123456] oom-kill:constraint=CONSTRAINT_NONE,nodemask=(null),cpuset=/,mems_allowed=0,global_oom,task_memcg=/docker/$(ids web),task=tail,pid=900,uid=0"
	health_at() {
		vm docker inspect app-web-1 | vm jq -L /usr/lib/app --slurpfile stack /var/lib/app/stack.json --arg kill "$kill" \
			"include \"status\"; . as \$all | \$stack[0] | status(\$all; \"up\"; \"1 9 9 9\"; \$kill; $1; []).health"
	}
	holds '. == {state: "healthy", problems: ["web was killed for lack of memory"]}' "$(health_at 3600)"
	holds '.problems == []' "$(health_at 3800)"
	fallocate --length $(($(app status | jq '.disk_free - .disk_size * 0.085 | floor'))) "$work/disk/large"
	does app status && holds '.health == {state: "healthy", problems: ["the data disk is 91 % full"]}'
	rm "$work/disk/large"

	cat > compose.yaml <<- END
		services: {web: {image: $web, volumes: ["nas:/a", "films:/b:ro", "here:/c", /dev/vdx:/d]}}
		volumes: {nas: &nfs {driver_opts: {type: nfs, o: addr=198.51.100.1, device: ":/x"}}, films: *nfs, here: {}}
	END
	does check
	refuses 'could not start' start
	does app status && holds '.outside == ["/dev/vdx", "nas"]'
	holds '. == ["/mnt", "/mnt/media/films"]' "$(vm jq -n -L /usr/lib/app --arg paths $'/mnt\n/mnt/media/films\n/mnt/mediocre\n/run/x\n/usr/x' \
		--arg mounts $'/dev/vdb / ext4 rw\n/dev/vda2 /usr erofs ro\nrun /run tmpfs rw\nmedia /mnt/media virtiofs rw' \
		'include "status"; outside([]; $paths; $mounts)')"
}

updates_keep_the_ports_closed() {
	cat > compose.yaml <<- END
		services:
		  web: {$quick, restart: always, ports: ["8080:80"], volumes: [/srv]}
		  host: {$quick, restart: on-failure, network_mode: host, command: [httpd, -f, -p, "8081"]}
	END
	version() { inside web sh -c 'echo $VERSION'; }
	up
	inside web sh -c 'echo kept > /srv/index.html'
	does app pull && holds '. == {newer: [], open: []}'
	push web:1 2
	vm docker network create --driver macvlan --opt parent=eth0 lan > /dev/null
	does app pull && holds '. == {newer: ["'$web'"], open: ["lan"]}'
	no_changes
	refuses 'not halted' app switch
	does app halt
	refuses update check && refuses update app down && refuses 'no new stack' app try 5
	does app status && holds '.health == {state: "updating", problems: []}'
	power_cut && eventually state_is healthy
	same "$(page '') $(version)" 'kept 1'
	no_changes

	does app pull && does app halt
	vm docker image prune --force > /dev/null
	refuses removed app switch
	does app resume

	does app pull && does app halt && does app switch
	power_cut
	same "$(vm docker ps --quiet)" ''
	does app switch && does app try 60 && does app try 60
	same "$(version)" 2
	vm httpd -p 22
	closed 8080 && closed 8081 && open 22
	same "$(inside host wget -qO- http://$address:8080/) $(inside web wget -qO- http://$registry/v2/)" 'kept {}'
	(while :; do ! page '' || touch "$work/leak"; done > /dev/null) &
	local knocker=$!
	power_cut && does app try 60
	kill $knocker
	[ ! -e "$work/leak" ] || die 'a connection has passed during the boot'
	does app resume && does app resume
	same "$(page '') $(vm docker images --quiet | wc -l)" 'kept 1'
	no_changes
}

interrupted_verbs_are_mended() {
	local delay job
	mkdir site
	echo "services: {web: {$quick, ports: ['8080:80'], volumes: [./site:/srv]}}" > compose.yaml
	for job in {1..1200}; do echo 0 > "site/$job"; done
	up
	for delay in 0.5 1.5 3; do
		for job in {1..1200}; do echo "$delay" > "site/$job"; done
		does check && does app fetch
		app up 60 > /dev/null || true &
		sleep $delay
		power_cut
		up
		diff --recursive site "$work/disk/srv/app/site"
		same "$(page 1200)" $delay
	done
	no_changes

	# The pull is cut off after it has moved a tag, while it waits for the build of another service.
	printf 'FROM %s\nRUN [ $VERSION = 1 ] || sleep 600\n' $web > Dockerfile
	echo "services: {web: {$quick}, built: {${quick/image: $web/build: .}}}" > compose.yaml
	up
	push web:1 2
	app pull > /dev/null || true &
	eventually vm sh -c 'ps | grep -q " sleep 60[0]$"'
	eventually state_is healthy
	vm sh -c 'kill $(ps | awk "/app pul[l]/ { print \$1 }")'
	no_changes
	app pull > /dev/null || true &
	eventually vm sh -c 'ps | grep -q " sleep 60[0]$"'
	power_cut
	does app compose up --detach --force-recreate web
	same "$(inside web sh -c 'echo $VERSION')" 1
}

run_passes_input_and_exit_code() {
	does app registries <<< "{\"$registry\": {\"insecure\": true}}"
	[ -z "$answer" ] || die "registries has printed $answer"
	echo home > "$work/disk/root/file"
	answer=$(echo input | app run $web -e 'A=b c' -- sh -c 'cat - /root/file; echo "$A" "$@"; exit 7' - -- x) || answer+=" $?"
	same "$answer" $'input\nhome\nb c -- x 7'
}

serve() { # PORT [MORE OF http] [MORE]
	printf '%s\n' 'version: 0.1' "storage: {filesystem: {rootdirectory: $work/registry}}" "http: {addr: ':$1'${2:-}}" "${3:-}" > "$work/$1.yml"
	"$servers/usr/bin/docker-registry" serve "$work/$1.yml" > "$work/$1.log" 2>&1 &
	eventually curl --noproxy '*' "http://127.0.0.1:$1"
}

mount -t tmpfs work "$work"
mkdir -p "$work"/{disk,root,own/bin,own/lib/app}
cp "$source/app" "$work/own/bin"
cp "$source"/*.jq "$source"/*.inc.sh "$work/own/lib/app"
ip link set lo up
ip address add 198.51.100.1/32 dev lo
serve 5000
[ $# != 0 ] || set -- files_change_only_what_differs checks_refuse_only_what_cannot_work foreign_files_work_here builds_use_the_sent_files \
	private_registries_are_remembered data_and_state_survive failures_are_named updates_keep_the_ports_closed interrupted_verbs_are_mended \
	run_passes_input_and_exit_code
set -E
trap 'die "$BASH_COMMAND"' ERR
for test; do
	began=$SECONDS
	new_vm
	$test
	echo "ok $test ($((SECONDS - began)) s)"
done
