#!/usr/bin/env bash
# Sourced by test.sh: the table of suites. A line has a suite's name, its tier, the minutes that it takes at most on a new machine
# with two cores, and its inputs as paths for git. The function below it runs the suite, in the repository's top directory.
#
#   quick     runs by default, and in CI
#   always    runs in CI
#   slow      runs in CI if its inputs, its function, Cargo.toml or these common inputs have changed since it last passed
#   release   runs only by name, or with --all
# shellcheck disable=SC2034,SC2154
set -euo pipefail

common_inputs=(Cargo.lock tests/lab/{build,cache,install}.sh)
machine=(tests/lab/{machine.sh,machine-image.sh,kernel-options,debian})
hosts=(tests/lab/hosts.sh tests/src/{lab,cluster.rs})

# These keep all cores busy, so only one of them runs at a time.
parallel=(sample daemons guests moving ceph incidents)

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
moving_tests=(moves:: move_faults:: replicas::)

suite guests always 20
guests() {
	local others=(life:: ceph:: datasources:: panel:: windows:: "${moving_tests[@]}")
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

suite moving slow 20 {consensus,consensus/model,ctl,gossip,node,web,web/api}/src node/{backup,mesh,metadata,storage,tasks}/src \
	node/templates tests/lab/'tiny*' tests/tests/guests/{cells,guest,moves,move_faults,replicas,shell,support}.rs "${hosts[@]}"
moving() { with_guests "${moving_tests[@]}" --skip datasources::; }

not_ceph=(':!node/storage/src/volumes/rbd*' ':!node/storage/src/volumes/pools/sharing.rs')
suite zfs slow 35 node/storage/src/volumes "${not_ceph[@]}" tests/lab/{pools.sh,zfs/prepare.sh} "${machine[@]}"
zfs() { tests/lab/pools.sh zfs --quick; }

suite ceph slow 25 node/storage/src/volumes node/src/{hypervisor,jobs} node/templates web/src/ops/{failover,takeover}.rs \
	tests/lab/{ceph,pools}.sh 'tests/tests/guests/ceph*'
ceph() {
	tests/lab/install.sh --for ceph
	tests/lab/pools.sh ceph
	with_guests ceph::
}

stock_inputs=(node/{Cargo.toml,package,storage/src,templates} node/src/{hypervisor,jobs} "${not_ceph[@]}"
	tests/lab/{stock,stock.sh} "${machine[@]}")
suite stock_12 slow 20 "${stock_inputs[@]}"
stock_12() { tests/lab/stock.sh bookworm short access check; }

suite stock_13 slow 20 "${stock_inputs[@]}"
stock_13() { tests/lab/stock.sh trixie short failing_merge check; }

device_inputs=(node/{package,templates} node/src/{devices,hypervisor,net/vlans.rs} tests/lab/{devices,probe,probe-image.sh,stock.sh} "${machine[@]}")
suite devices_12 slow 25 "${device_inputs[@]}"
devices_12() { tests/lab/stock.sh bookworm-devices; }

suite definitions slow 12 node/src/hypervisor/xml/goldens tests/lab/definitions.sh "${machine[@]}"
definitions() { tests/lab/definitions.sh; }

suite windows slow 20 node/src/{hypervisor,jobs/firmware.rs} node/templates web/src/ops/{import_firmware,windows}.rs \
	tests/lab/{probe,probe-image.sh} 'tests/tests/guests/windows*'
windows() { cargo_test --test guests windows::; }

suite libvirt slow 15 node/src/{hypervisor,net,reconcile} node/{storage/src,templates,tests} "${not_ceph[@]}" \
	tests/lab/{contract.sh,hosts.sh,'tiny*'}
libvirt() { tests/lab/contract.sh libvirt; }

suite pools slow 5 node/storage/src/volumes "${not_ceph[@]}" tests/lab/pools.sh
pools() { tests/lab/pools.sh files; }

suite upgrade slow 30 consensus/{model/src,src} gossip/src node/{backup,storage}/src "${not_ceph[@]}" node/src/backups tests/released \
	tests/lab/{released,upgrade}.sh tests/tests/{daemons/{,backups/}mixed,guests/releases}.rs
upgrade() { tests/lab/upgrade.sh; }

suite debian slow 15 node/{cloudinit,metadata}/src node/templates node/src/{hypervisor,jobs/freeze.rs,net,reconcile/domain_spec.rs} \
	tests/lab/{debian,debian-image.sh,kernel-options} 'tests/tests/guests/datasources*'
debian() { cargo_test --test guests datasources::; }

suite browser slow 15 web/{api/src,panel,src} tests/tests/guests/panel.rs
browser() { cargo_test --test guests panel::; }

suite openapi slow 10 web/{api/src,src} web/tests/api/{generated_client.py,openapi.rs} tests/lab/{contract.sh,'schemathesis.*'} \
	tests/tests/daemons/openapi.rs
openapi() {
	tests/lab/contract.sh openapi
	cargo_test --test daemons openapi::
}

suite tools slow 12 ctl/{ansible,src/commands/inventory.rs} node/src/notify node/backup/src/notify.rs web/src/{ops/alerts,routes/discovery.rs} \
	tests/lab/contract.sh tests/tests/{daemons/alerts,guests/tools}.rs
tools() { tests/lab/contract.sh tools; }

suite packages slow 10 {ctl,node}/Cargo.toml node/{package,docs/waifud.example.toml} node/src/{cli,cluster,daemon,guests,host,listeners} 'tests/lab/package*'
packages() { tests/lab/package-test.sh; }

suite bench slow 10 tests/lab/bench.sh tests/sim/src/{bench,bin/waifud-bench.rs} "${hosts[@]}"
bench() { tests/lab/bench.sh --smoke; }

suite boringtun slow 5 node/mesh
boringtun() {
	cargo install --quiet --debug --root "$tools" boringtun-cli@0.7.1
	PATH=$tools/bin:$PATH cargo_test --test mesh boringtun_cli -- --ignored
}

suite rustdoc slow 5 '*.rs'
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

suite install_walk release 10
install_walk() { tests/lab/install-walk.sh; }

suite tutorial_walk release 20
tutorial_walk() { tests/lab/tutorial-walk.sh; }
