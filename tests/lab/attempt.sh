#!/usr/bin/env bash
# attempt.sh PROGRAM ARGUMENT...: runs a program with Rust's tests, so that test.sh can repeat single tests of a slow suite.
#
#   WAIFUD_ATTEMPT=first       failed tests do not end the suite; test.sh finds them in the output
#   WAIFUD_ATTEMPT='TEST...'   runs only these, one after the other, if the arguments select them
set -euo pipefail

case ${WAIFUD_ATTEMPT:-} in
'') exec "$@" ;;
first)
	# Not through a pipe, which a process that a test has left behind would keep open.
	log=$(mktemp) && trap 'cat "$log" && rm "$log"' EXIT
	"$@" > "$log" || grep -q '^test result: FAILED' "$log"
	;;
*)
	selected=$("$@" --list)
	for name in $WAIFUD_ATTEMPT; do
		! grep -qxF "$name: test" <<< "$selected" || "$1" --color=never --include-ignored --exact "$name"
	done
	;;
esac
