#!/usr/bin/env bash
# test.sh: installs what the tests need, builds, and runs suites of suites.sh. It ends with their times, and names the others.
#
#   test.sh                     the quick suites: all tests that need no hosts, some seeds, real daemons and a real guest
#   test.sh SUITE...            these suites
#   test.sh --due               the slow suites whose inputs have changed since they last passed
#   test.sh --ci                the lints, all suites that always run, and the due ones that fit into an hour
#   test.sh --all               the lints and all suites, which takes hours
#   test.sh --owed              only lists the suites that are due
#   test.sh --cost COMMIT...    only lists those that each commit makes due; ranges work too
#
# A slow or release suite that passes is recorded in passed.txt; commit that file. only.sh runs one test, or those of one crate.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
cd "$here/../.."
passed=tests/lab/passed.txt
# With --ci, no slow suite begins that may end after the first of these minutes, and no second attempt after the other.
ci_minutes=60
ci_minutes_again=85

names=()
declare -A tier minutes inputs version left_out=()
suite() { names+=("$1") && tier[$1]=$2 && minutes[$1]=$3 && inputs[$1]=${*:4}; } # NAME TIER MINUTES INPUT...
. "$here/cache.sh"
. "$here/cargo.sh"
. "$here/inputs.sh"
. "$here/suites.sh"

usage() { # ARGUMENT
	sed -n '2,/^set -/s/^# \{0,1\}//p' "$here/test.sh" && echo "Suites: ${names[*]}"
	[[ $1 = @(-h|--help) ]] || echo "test: $1 is not understood here"
	exit 2
} >&2

# What passed.txt has of a suite: the hash of a slow one, and the commit for a release suite, unless files differ from it.
version_of() { # SUITE
	case ${tier[$1]} in
	slow) hash_of "$1" ;;
	release) [ -n "$(git status --porcelain -- . ":!$passed")" ] || git rev-parse --short=8 HEAD ;;
	esac
}

# Sets `chosen`, and the reason in `left_out` for every other suite.
choose() {
	local name tiers=''
	case "${1:-}" in
	'') tiers=quick ;;
	--due | --owed) tiers=slow ;;
	--ci) tiers='quick always slow' ;;
	--all) tiers='quick always slow release' ;;
	*) for name; do [ -n "${tier[$name]:-}" ] || usage "$name"; done ;;
	esac
	[[ -z $tiers || $# -le 1 ]] || usage "$2"
	for name in "${names[@]}"; do
		if [[ " $tiers " != *" ${tier[$name]} "* && " $* " != *" $name "* ]]; then
			left_out[$name]="tier ${tier[$name]}, up to ${minutes[$name]} min"
			continue
		fi
		[ "${tier[$name]}" != slow ] || check_inputs "$name"
		version[$name]=$(version_of "$name")
		if [[ ${1:-} = --@(due|owed|ci) ]] && grep -qsx "$name ${version[$name]}[[:space:]]*" $passed; then
			left_out[$name]="its inputs are those with which it last passed"
		else
			chosen+=("$name")
		fi
	done
}

row() { printf '%-16s %7s %7s  %s\n' "$@" >> "$work/table"; } # NAME SECONDS CPU RESULT

# Runs a function, and sets `result` and `times`. CPU time is counted by a cgroup, because the processes of a host are killed with it
# and nothing waits for them.
measure() { # FUNCTION LOG
	local began=$SECONDS cpu=- group
	group=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET || true)$(sed -n 's/^0:://p' /proc/self/cgroup)/waifud-$$-$1
	[ -e "${group%/*}/cgroup.procs" ] && mkdir "$group" 2> /dev/null || group=''
	echo "=== $1 begins"
	(
		[ -z "$group" ] || echo $BASHPID > "$group/cgroup.procs"
		"$1"
	) < /dev/null > "$2" 2>&1 &
	wait $! && result=ok || result=FAILED
	if [ -n "$group" ]; then
		cpu=$(awk '$1 == "usage_usec" { print int($2 / 1e6) }' "$group/cpu.stat")
		find "$group" -depth -type d -delete || true
	fi
	times=($((SECONDS - began)) "$cpu")
	! ran_no_test "$2" || result='FAILED: no test ran'
}

# Prints the output of the function that was measured, and adds its line to the table.
conclude() { # FUNCTION LOG
	flock "$work" sh -c 'echo "=== $1: $2"; cat "$3"' - "$1" "$result" "$2"
	row "$1" "${times[@]}" "$result"
	[[ $result != ok* || ${tier[$1]:-} != @(slow|release) ]] || record "$1"
}

record() { # SUITE
	[ -n "${version[$1]}" ] || { echo "$1 is not recorded: it ran with changes that were not committed" && return; }
	[ "$(version_of "$1")" = "${version[$1]}" ] || { echo "$1 is not recorded: its files changed while it ran" && return; }
	note "$1" "${version[$1]}"
}

# Another test.sh may write at the same moment.
note() { # SUITE VALUE
	flock "$here" sh -c 'sed -i "/^$2 /d" "$1" && echo "$2 $3" >> "$1" && LC_ALL=C sort -o "$1" "$1"' - $passed "$@"
}

run_once() { # FUNCTION
	measure "$1" "$work/$1.log"
	conclude "$1" "$work/$1.log"
}

ends_by() { [[ $mode != --ci ]] || [ $((SECONDS + 60 * ${minutes[$1]})) -le $((60 * $2)) ]; } # SUITE MINUTE

# After a failure, SUITE.failed has the tests to repeat. It is empty if a script has failed, which can only be repeated as a whole.
first_attempt() { # SUITE
	local log=$work/$1.log
	ends_by "$1" $ci_minutes || { row "$1" - - "owed: it takes up to ${minutes[$1]} min" && return; }
	WAIFUD_ATTEMPT=first measure "$1" "$log"
	if [ "$result" != ok ]; then
		touch "$work/$1.failed"
	elif grep -q '^test result: FAILED' "$log"; then
		sed -n '/^failures:$/,/^$/s/^    //p' "$log" | sort --unique | xargs > "$work/$1.failed"
	fi
	[ ! -e "$work/$1.failed" ] || result='failed once'
	conclude "$1" "$log"
}

second_attempt() { # SUITE
	local log=$work/$1.again failed name
	failed=$(< "$work/$1.failed")
	ends_by "$1" $ci_minutes_again || { row "$1" - - "owed: no time to repeat ${failed:-it}" && return; }
	WAIFUD_ATTEMPT=$failed measure "$1" "$log"
	[ "$result" = ok ] && result="ok; flake: ${failed:-its script}" || result='FAILED twice'
	for name in $failed; do
		[[ $result != ok* ]] || grep -qF "test $name " "$log" || result="FAILED: $name did not run again"
	done
	# The fault may be outside its inputs, and then nothing else would make it due.
	[[ $result = ok* ]] || note "$1" failed
	conclude "$1" "$log"
}

# Runs those of the suites that no other worker has taken.
worker() { # SUITE...
	local name
	for name; do
		mkdir "$work/$name" 2> /dev/null || continue
		if [ "${tier[$name]}" = slow ]; then first_attempt "$name"; else run_once "$name"; fi
	done
}

# Runs the chosen suites of these tiers, two at a time.
run_tiers() { # TIER...
	local name other busy=() serial=()
	for name in "${chosen[@]}"; do
		[[ " $* " = *" ${tier[$name]} "* ]] || continue
		if [[ " ${parallel[*]} " = *" $name "* ]]; then busy+=("$name"); else serial+=("$name"); fi
	done
	worker "${serial[@]}" &
	other=$!
	worker "${busy[@]}" "${serial[@]}"
	wait $other
}

report() {
	local name
	printf '\n%-16s %7s %7s\n' suite seconds CPU
	awk '{ print; cpu += $3 } END { printf "%-16s %7d %7s\n", "all", '$SECONDS', cpu ? cpu : "-" }' "$work/table"
	[ ${#left_out[@]} = 0 ] || printf '\nLeft out; tests/lab/test.sh NAME runs one, and --all runs all:\n'
	for name in "${names[@]}"; do [ -z "${left_out[$name]:-}" ] || printf '  %-16s %s\n' "$name" "${left_out[$name]}"; done
	# The reasons for failures are far above, and some CI systems keep only the end of the output.
	for name in $(awk '/FAILED/ { print $1 }' "$work/table"); do
		printf '\n=== why %s failed\n' "$name"
		grep --no-group-separator -A5 -E "^(---- .* ----$|Error: |thread '.* panicked at |lint: failed)" "$work/$name.log" | tail -n 40 | cut -c -600 || true
	done
	echo
	awk '/^test result:/ { passed += $4; failed += $6 } END { printf "%d passed, %d failed\n", passed, failed }' "$work"/*.log
	! grep ' flake: ' "$work/table" || echo 'A flake failed once, and passed when it ran alone.'
	! grep ' owed: ' "$work/table" || echo "Run tests/lab/test.sh --due, and commit $passed."
	! grep FAILED "$work/table"
}

mode=${1:-}
if [[ $mode = --cost && $# -gt 1 ]]; then
	made_due "${@:2}"
	exit
fi
chosen=()
choose "$@"
[ ${#chosen[@]} != 0 ] || { echo 'No suite is due.' >&2 && exit; }
if [ "$mode" = --owed ]; then
	for name in "${chosen[@]}"; do printf '%-16s up to %d min\n' "$name" "${minutes[$name]}"; done
	exit
fi
[ "$EUID" = 0 ] || sudo --validate

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Background jobs of a script ignore Ctrl-C.
trap 'trap - INT && kill 0' INT
for step in install build; do
	run_once $step
	[ "$result" = ok ] || exit 1
done
[[ $mode != --@(ci|all) ]] || run_once lints
export WAIFUD_LAB_BUILT=1
# The slow suites come last, because only then is it known how much time is left for them.
run_tiers quick always
run_tiers slow release
for name in "${chosen[@]}"; do [ ! -e "$work/$name.failed" ] || second_attempt "$name"; done
report
