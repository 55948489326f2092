#!/usr/bin/env bash
# test.sh: installs what the tests need, builds, and runs suites of suites.sh. It ends with their times, and names the others.
#
#   test.sh             the quick suites: all tests that need no hosts, some seeds, real daemons and a real guest
#   test.sh SUITE...    these suites
#   test.sh --due       the slow suites whose inputs have changed since they last passed
#   test.sh --ci        the lints, all suites that always run, and the slow ones that are due
#   test.sh --all       the lints and all suites, which takes hours
#
# A slow suite that passes is recorded in passed.txt; commit that file. only.sh runs one test, or those of one crate.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
cd "$here/../.."
passed=tests/lab/passed.txt
# With --ci, no slow suite begins that would end later than this.
ci_minutes=80

names=()
declare -A tier minutes inputs hash left_out
suite() { names+=("$1") && tier[$1]=$2 && minutes[$1]=$3 && inputs[$1]=${*:4}; } # NAME TIER MINUTES INPUT...
. "$here/cache.sh"
. "$here/cargo.sh"
. "$here/suites.sh"

# No suite runs an optimised build, so the end of Cargo.toml, which has its settings, is left out.
hash_of() { # SUITE
	local paths
	read -ra paths <<< "${common_inputs[*]} ${inputs[$1]}"
	{
		rustc --version && declare -f "$1" | tr -d '[:space:]' && sed '/^\[profile.release]/,$d' Cargo.toml &&
			git ls-files --error-unmatch --cached --others --exclude-standard -- "${paths[@]}" | LC_ALL=C sort --unique |
			while read -r file; do [ ! -e "$file" ] || echo "$file"; done | xargs --delimiter='\n' sha256sum
	} | sha256sum | cut -c1-32
}

# Sets `chosen`, and the reason in `left_out` for every other suite.
choose() {
	local name tiers=''
	case "${1:-}" in
	'') tiers=quick ;;
	--due) tiers=slow ;;
	--ci) tiers='quick always slow' ;;
	--all) tiers='quick always slow release' ;;
	*) for name; do [ -n "${tier[$name]:-}" ] || { sed -n '2,/^set -/s/^# \{0,1\}//p' "$0" && echo "Suites: ${names[*]}" && exit 2; } >&2; done ;;
	esac
	for name in "${names[@]}"; do
		if [[ " $tiers " != *" ${tier[$name]} "* && " $* " != *" $name "* ]]; then
			left_out[$name]="tier ${tier[$name]}, up to ${minutes[$name]} min"
			continue
		fi
		[ "${tier[$name]}" != slow ] || hash[$name]=$(hash_of "$name")
		if [[ ${1:-} = --@(due|ci) ]] && grep -qx "$name ${hash[$name]:-}" $passed; then
			left_out[$name]="its inputs are those with which it last passed"
		else
			chosen+=("$name")
		fi
	done
}

# Runs a function, prints its output when it has ended, and adds a line to the table. CPU time is counted by a cgroup, because
# the processes of a host are killed with it and nothing waits for them.
measure() { # FUNCTION
	local began=$SECONDS result=ok cpu=- group
	group=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET || true)$(sed -n 's/^0:://p' /proc/self/cgroup)/waifud-$$-$1
	[ -e "${group%/*}/cgroup.procs" ] && mkdir "$group" 2> /dev/null || group=''
	echo "=== $1 begins"
	(
		[ -z "$group" ] || echo $BASHPID > "$group/cgroup.procs"
		"$1"
	) < /dev/null > "$work/$1.log" 2>&1 &
	wait $! || result=FAILED
	if [ -n "$group" ]; then
		cpu=$(awk '$1 == "usage_usec" { print int($2 / 1e6) }' "$group/cpu.stat")
		find "$group" -depth -type d -delete || true
	fi
	! ran_no_test "$work/$1.log" || result='FAILED: no test ran'
	flock "$work" sh -c 'echo "=== $1: $2"; cat "$3"' - "$1" "$result" "$work/$1.log"
	printf '%-16s %7d %7s  %s\n' "$1" $((SECONDS - began)) "$cpu" "$result" >> "$work/table"
	[ "$result" != ok ] || [ -z "${hash[$1]:-}" ] || record "$1"
}

record() { # SUITE
	[ "$(hash_of "$1")" = "${hash[$1]}" ] || { echo "$1 is not recorded: its inputs changed while it ran" && return; }
	# Another test.sh may record a suite at the same moment.
	flock "$here" sh -c 'sed -i "/^$2 /d" "$1" && echo "$2 $3" >> "$1" && LC_ALL=C sort -o "$1" "$1"' - $passed "$1" "${hash[$1]}"
}

# Runs those of the suites that no other worker has taken.
worker() { # SUITE...
	local name
	for name; do
		mkdir "$work/$name" 2> /dev/null || continue
		if [[ $mode = --ci && ${tier[$name]} = slow ]] && [ $((SECONDS / 60 + ${minutes[$name]})) -gt $ci_minutes ]; then
			printf '%-16s %7s %7s  FAILED: no time left. Run tests/lab/test.sh %s, and commit %s\n' "$name" - - "$name" $passed >> "$work/table"
		else
			measure "$name"
		fi
	done
}

install() { tests/lab/install.sh --for test; }

# Huge pages save the compiler a few percent of its time.
build() {
	tests/lab/build.sh --panel
	MALLOC_CONF=thp:always cargo build --quiet --locked --workspace --bins --tests
}

lints() { MALLOC_CONF=thp:always tests/lab/lint.sh; }

report() {
	local name
	printf '\n%-16s %7s %7s\n' suite seconds CPU
	awk '{ print; cpu += $3 } END { printf "%-16s %7d %7s\n", "all", '$SECONDS', cpu ? cpu : "-" }' "$work/table"
	[ ${#left_out[@]} = 0 ] || printf '\nLeft out; tests/lab/test.sh NAME runs one, and --all runs all:\n'
	for name in "${names[@]}"; do [ -z "${left_out[$name]:-}" ] || printf '  %-16s %s\n' "$name" "${left_out[$name]}"; done
	echo
	awk '/^test result:/ { passed += $4; failed += $6 } END { printf "%d passed, %d failed\n", passed, failed }' "$work"/*.log
	! grep FAILED "$work/table"
}

mode=${1:-}
chosen=()
choose "$@"
[ "$EUID" = 0 ] || sudo --validate

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Background jobs of a script ignore Ctrl-C.
trap 'trap - INT && kill 0' INT
for step in install build; do
	measure $step
	! grep -q FAILED "$work/table" || exit 1
done
[[ $mode != --@(ci|all) ]] || measure lints
export WAIFUD_LAB_BUILT=1
busy=() serial=()
for name in "${chosen[@]}"; do if [[ " ${parallel[*]} " = *" $name "* ]]; then busy+=("$name"); else serial+=("$name"); fi; done
worker "${serial[@]}" &
worker "${busy[@]}" "${serial[@]}"
wait
report
