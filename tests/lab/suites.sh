#!/usr/bin/env bash
# Sourced by test.sh: the table of suites. A line has a suite's name, its tier, the minutes that it takes at most on a new machine
# with two cores, and its inputs (see inputs.sh). The function below it runs the suite, in the repository's top directory.
#
#   quick     runs by default, and in CI
#   always    runs in CI
#   slow      is due if its inputs or its function have changed since it last passed
#   release   runs only by name, or with --all
#
# The inputs of a slow suite are the files that talk to its outside system, its own tests, and the crates for that system. They are
# not all that it executes: the suites that always run cover the rest.
# shellcheck disable=SC2034,SC2154
set -euo pipefail

volumes=node/storage/src/volumes
libvirt=node/hypervisor/src/libvirt
pool_contract=("$volumes"/tests/{crashes,fixture,owners,suite}.rs tests/lab/pools.sh)

# These keep all cores busy, so only one of them runs at a time. Beside guests, `unit` would get so little that it misses its deadlines.
parallel=(unit sample daemons guests network imports consoles storage moving leases healing ceph shared tofu incidents)

# What test.sh does before the suites.
install() { tests/lab/install.sh --for test; }

# Huge pages save the compiler a few percent of its time.
build() {
	tests/lab/build.sh --panel
	MALLOC_CONF=thp:always cargo build --quiet --locked --workspace --bins --tests
}

lints() { MALLOC_CONF=thp:always tests/lab/lint.sh; }

suite unit quick 8
unit() {
	local programs
	mapfile -t programs < <(cargo metadata --no-deps --format-version 1 | jq --raw-output \
		'[.packages[].targets[] | select(.kind == ["test"]).name] - ["daemons", "guests", "simulation"] | "--test=" + .[]')
	cargo_test --lib "${programs[@]}"
}

suite sample quick 3
sample() {
	cargo_test --test daemons --test guests -- creates:: life::
	"$(tests/lab/build.sh)/waifud-sim" --seeds 4 --first 1000
}

# With more tests at once, idle daemons and guests take the CPUs from those that work.
with_guests() { RUST_TEST_THREADS=$(($(nproc) + 1)) cargo_test --test guests -- "$@"; }
moving_tests=(further:: growth:: moves:: move_faults:: replicas:: reboots::)
network_tests=(firewall:: forwards::)
import_tests=(import:: import_files:: installer:: foreign_changes::)
storage_tests=(disks:: images:: owners:: pools:: refresh:: snapshots::)
console_tests=(console:: console_lost:: cache::)

suite guests always 20
guests() {
	local others=(life:: boot_tests:: leases:: healing:: ceph:: nfs:: datasources:: panel:: windows::)
	others+=("${moving_tests[@]}" "${network_tests[@]}" "${import_tests[@]}" "${storage_tests[@]}" "${console_tests[@]}")
	with_guests "${others[@]/#/--skip=}"
}

suite daemons always 10
daemons() { cargo_test --test daemons -- --skip creates:: --skip openapi::; }

# Its clock is simulated, so it can take just the CPU time that the suites beside it leave.
suite simulation always 5
simulation() {
	renice --priority 19 --pid $BASHPID > /dev/null
	cargo_test --test simulation
}

suite alerts always 1
alerts() { tests/lab/contract.sh alerts; }

suite moving slow 20 node/vms/src/{moves,replicas} $libvirt/{memory,migration}.rs \
	tests/tests/guests/{further,growth,moves,move_faults,reboots,replicas}.rs
moving() { with_guests "${moving_tests[@]}" --skip datasources::; }

suite network slow 20 node/net/{src,templates} node/src/guests/{closed.rs,firewall.rs,'forwards*',ipv6.rs,storage_servers.rs} 'consensus/model/src/firewall*' \
	'web/control/src/'{firewall,forwards}'*' 'tests/tests/guests/'{firewall,forwards}'*'
network() { with_guests "${network_tests[@]}"; }

suite imports slow 10 node/{hypervisor,vms}/src/import node/hypervisor/src/xml.rs node/vms/src/reconcile/plan/differences.rs web/import/src \
	$volumes/{outside.rs,pools/{handover,import}.rs} tests/tests/guests/{foreign_changes,import,import_files,installer}.rs
imports() { with_guests "${import_tests[@]}"; }

suite storage slow 15 node/storage/src ':!node/storage/src/volumes/'{rbd,zfs}'*' node/src/{images,cluster/pool_monitor.rs} node/vms/src/jobs \
	node/hypervisor/src/{hanging.rs,libvirt/block_jobs.rs} tests/tests/guests/{disks,incidents/{disks,images},owners,pools,refresh,snapshots}.rs
storage() { with_guests "${storage_tests[@]}" --skip datasources::; }

suite consoles slow 8 node/vms/src/console node/hypervisor/src/{pty.rs,serial} node/metadata/src/cache node/src/guests/cache.rs \
	ctl/src/commands/{console.rs,'vnc*'} tests/tests/guests/{cache,console,console_lost}.rs
consoles() { with_guests "${console_tests[@]}"; }

suite boot_tests slow 10 node/vms/src/backups/trial.rs node/hypervisor/src/libvirt/trial.rs tests/tests/guests/boot_tests.rs
boot_tests() { with_guests boot_tests::; }

suite leases slow 15 node/vms/src/leases node/net/src/lease.rs tests/tests/guests/leases.rs
leases() { with_guests leases::; }

suite healing slow 10 web/control/src/safety/{heal,need,place}.rs tests/tests/guests/healing.rs
healing() { with_guests healing::; }

suite zfs slow 35 $volumes/{'zfs*',pools/covers.rs} $volumes/tests/{moves,replicas,zfs}.rs "${pool_contract[@]}" tests/lab/zfs/prepare.sh
zfs() { tests/lab/pools.sh zfs --quick; }

suite ceph slow 25 $volumes/{'rbd*',pools/sharing.rs} node/vms/src/failover/{dangers,fencing}.rs $libvirt/{ceph,groups}.rs node/hypervisor/templates/disk.xml \
	"${pool_contract[@]}" tests/lab/ceph.sh 'tests/tests/guests/ceph*'
ceph() {
	tests/lab/install.sh --for ceph
	tests/lab/pools.sh ceph
	with_guests ceph::
}

suite shared slow 15 $volumes/{'nfs*',fence.rs,pools/sharing.rs} node/vms/src/failover/fencing.rs $libvirt/{block_jobs,migration}.rs tests/tests/guests/nfs.rs
shared() { with_guests nfs::; }

suite nfs_fence slow 20 $volumes/{'nfs*','tests/nfs*'} node/src/host/shares.rs tests/lab/nfs-fence
nfs_fence() { tests/lab/pools.sh nfs; }

suite stock_12 slow 25 'node/package/*.service' node/hypervisor/templates $libvirt/{apparmor,block_jobs}.rs \
	tests/lab/{stock.sh,stock/{guest.s,guest.sh,run,steps.sh},debian/{from-disk,systemd-init},machine{,-image}.sh}
stock_12() { tests/lab/stock.sh bookworm short access forwards check; }

suite nfs slow 30 consensus/common/src/nfs.rs node/src/host/shares.rs 'node/package/waifud-mount*' $volumes/pools/{mounting,prerequisites}.rs
nfs() { tests/lab/stock.sh bookworm install nfs check restore_from_nfs; }

suite drives slow 15 'node/src/host/drives*' 'node/package/waifud-drives*' tests/lab/stock/drives
drives() { tests/lab/stock.sh bookworm drives; }

suite kvm slow 20 'node/package/*.service' node/hypervisor/templates 'node/src/facts*' $libvirt/probe.rs \
	tests/lab/{stock/{guest.s,run,steps.sh},machine.sh}
kvm() { WAIFUD_MACHINE_CPU=EPYC tests/lab/stock.sh trixie-devices kvm; }

suite devices_12 slow 25 node/hypervisor/src/{devices,xml/host_devices.rs} node/net/src/vlans.rs node/hypervisor/templates/devices.xml tests/lab/devices
devices_12() { tests/lab/stock.sh bookworm-devices; }

suite definitions slow 12 node/hypervisor/src/xml/goldens tests/lab/definitions.sh
definitions() { tests/lab/definitions.sh; }

suite windows slow 20 'node/vms/src/jobs/firmware*' tests/lab/{probe,probe-image.sh} tests/tests/guests/windows.rs
windows() { cargo_test --test guests windows::; }

suite libvirt slow 15 $libvirt node/net/src/{calls.rs,filter.rs,libvirt.rs,libvirt/tests.rs} 'node/vms/src/reconcile/tests/real*' node/hypervisor/tests \
	tests/lab/contract.sh crate:virt
libvirt() { tests/lab/contract.sh libvirt; }

suite pools slow 5 $volumes/'dir*' $volumes/tests/{moves,replicas,trees}.rs "${pool_contract[@]}"
pools() { tests/lab/pools.sh files; }

# Its outside system is the last release, which reads our tables, messages and files.
suite upgrade slow 30 'consensus/src/*/schema*' consensus/src/raft/{stored,types,wire}.rs gossip/src/{'*/wire.rs',peers/protocol.rs} \
	'node/storage/src/*/wire.rs' $volumes/{dir/tree,shipment,snapshot}.rs node/vms/src/{backups/catalog,moves/link}.rs \
	tests/released tests/lab/{released,upgrade}.sh tests/tests/{daemons/{,backups/}mixed,guests/releases}.rs \
	consensus/src/{handle/older_entries,state/migrate}.rs node/src/cluster/{join_handler,migrate}.rs \
	crate:{chitchat,openraft,postcard,rmp-serde,rustic_core}
upgrade() { tests/lab/upgrade.sh; }

suite debian slow 25 web/cloudinit/src/{'documents*',{ec2,nocloud,openstack,phone_home,seed}.rs} node/metadata/src/serve \
	node/hypervisor/src/agent node/vms/src/jobs/freeze.rs tests/lab/{debian,debian-image.sh} 'tests/tests/guests/datasources*'
debian() { cargo_test --test guests datasources::; }

suite files slow 20 node/backup/src/guest 'node/package/waifud-reader*' web/src/ops/backup/put_back.rs \
	tests/lab/{file-systems,guestfs}.sh tests/tests/guests/backup_files.rs
files() {
	tests/lab/install.sh --for files
	RUST_TEST_THREADS=1 cargo_test --test guests -- --ignored backup_files::
}

suite apps slow 25 web/appliance tests/lab/app{s-image,-images}.sh tests/tests/guests/apps{,/life}.rs
apps() { cargo_test --test guests -- --ignored apps::life::; }

suite app_program slow 15 web/appliance/{app,'*.jq','*.inc.sh',unpack.sh} tests/lab/app-program.sh
app_program() { tests/lab/app-program.sh; }

suite app_disk slow 10 web/appliance/{build,init,rc,stop,unpack}.sh tests/lab/app-disk.sh
app_disk() { tests/lab/app-disk.sh; }

suite browser slow 15 web/panel/{build.mjs,package-lock.json,src,test/browser} ':!*.d.ts' ':!*/browser/sso.mjs' tests/tests/guests/panel.rs
browser() { cargo_test --test guests panel::; }

suite sso slow 8 web/src/auth/{id_token,oidc}.rs \
	web/panel/{'src/pages/'{access-sso,approve,sign-in}'.*',test/browser/sso.mjs} tests/lab/oidc tests/tests/daemons/sso.rs
sso() {
	npm --prefix tests/lab/oidc ci --ignore-scripts --loglevel=error
	cargo_test --test daemons -- --ignored sso::
}

suite openapi slow 10 node/docs/api-reference.md web/tests/api/{generated_client.py,openapi.rs} 'tests/lab/schemathesis.*' \
	tests/lab/contract.sh tests/tests/daemons/openapi.rs crate:utoipa
openapi() {
	tests/lab/contract.sh openapi
	cargo_test --test daemons openapi::
}

suite tools slow 12 ctl/{ansible,src/commands/inventory.rs} node/backup/src/notify.rs \
	tests/lab/contract.sh tests/tests/{daemons/alerts,guests/tools}.rs crate:lettre
tools() { tests/lab/contract.sh tools; }

suite tofu slow 15 ctl/{provider,src/managed.rs} node/package/build.sh tests/lab/contract.sh tests/src/lab/tofu.rs \
	'tests/tests/daemons/tofu*' tests/tests/guests/tofu.rs crate:{prost,rmpv}
tofu() { tests/lab/contract.sh tofu; }

suite packages slow 10 node/package ':!node/package/monitoring' {ctl,ctl/provider,node}/Cargo.toml consensus/model/src/side_files.rs 'tests/lab/package*'
packages() { tests/lab/package-test.sh; }

suite real_packages release 60
real_packages() { tests/lab/stock.sh --real bookworm upgrade check; }

suite stock_13 release 20
stock_13() { tests/lab/stock.sh trixie short failing_merge forwards check; }

suite nfs_13 release 30
nfs_13() { tests/lab/stock.sh trixie install nfs check restore_from_nfs; }

suite stock_files release 60
stock_files() { tests/lab/stock.sh trixie-guestfs install files_in_backups check; }

suite guests_lvm release 25
guests_lvm() { tests/lab/guests-lvm.sh; }

suite bench release 10
bench() { tests/lab/bench.sh --smoke; }

suite boringtun release 5
boringtun() {
	cargo install --quiet --debug --root "$tools" boringtun-cli@0.7.1
	PATH=$tools/bin:$PATH cargo_test --test mesh boringtun_cli -- --ignored
}

suite rustdoc release 5
rustdoc() { RUSTDOCFLAGS='-D warnings' cargo doc --workspace --locked --no-deps --quiet; }

suite whole_stock_12 release 90
whole_stock_12() { tests/lab/stock.sh bookworm; }

suite whole_stock_13 release 90
whole_stock_13() { tests/lab/stock.sh trixie; }

suite devices_13 release 25
devices_13() { tests/lab/stock.sh trixie-devices; }

suite moves release 180
moves() {
	tests/lab/stock.sh bookworm+trixie
	tests/lab/stock.sh zfs+zfs
	tests/lab/install.sh --for ceph
	tests/lab/stock.sh bookworm+trixie ceph
}

suite kvm_moves release 40
kvm_moves() { WAIFUD_MACHINE_CPU=EPYC+EPYC-Rome tests/lab/stock.sh bookworm+trixie-devices kvm; }

suite this_machine release 40
this_machine() { WAIFUD_MACHINE_CPU=EPYC tests/lab/stock.sh trixie-devices this-machine; }

suite incidents release 50
incidents() { cargo_test --test guests --test daemons -- --ignored incidents:: datasources::; }

suite whole_zfs release 60
whole_zfs() {
	tests/lab/pools.sh zfs
	tests/lab/pools.sh guest
}

suite kernel_wireguard release 10
kernel_wireguard() { tests/lab/kernel-wireguard.sh; }

suite arm_guest release 10
arm_guest() { tests/lab/arm-guest.sh; }

suite arm_app release 20
arm_app() { tests/lab/arm-app.sh; }

suite apps_walk release 60
apps_walk() { cargo_test --test guests -- --ignored apps::database::; }

suite apps_build release 30
apps_build() { cargo_test --test guests -- --ignored apps::template::; }

suite apps_https release 15
apps_https() { cargo_test --test guests -- --ignored apps::https::; }

suite apps_panel release 20
apps_panel() { cargo_test --test guests -- --ignored panel::; }

suite apps_speed release 45
apps_speed() { cargo_test --test guests -- --ignored --nocapture apps::speed::; }

suite install_walk release 10
install_walk() { tests/lab/install-walk.sh; }

suite tutorial_walk release 20
tutorial_walk() { tests/lab/tutorial-walk.sh; }

suite reboot_walk release 10
reboot_walk() { tests/lab/reboot-walk.sh; }

suite update_walk release 15
update_walk() { tests/lab/update-walk.sh; }

suite bridge_walk release 15
bridge_walk() { tests/lab/bridge-walk.sh; }
