#!/usr/bin/env bash
# Sourced by test.sh: the hash of a slow suite's inputs, which decides whether it is due.
#
# An input is a path for git, or crate:NAME for that crate's version. Comments, empty lines, unit tests and fakes are left out,
# and so are the names of files. A path with "tests" in it names the suite's own tests, which count.
# shellcheck disable=SC2154
set -euo pipefail

only_for_tests=(':!*/'{tests.rs,'tests/*','fake*','samples*',simulation.rs})

hash_of() { # SUITE [COMMIT]
	local input all product=() own=() source=${2:---untracked}
	read -ra all <<< "${inputs[$1]}"
	{
		declare -f "$1" | tr -d '[:space:]'
		for input in "${all[@]}"; do
			case $input in
			crate:*) versions "${input#crate:}" "$source" || [ $? = 1 ] ;;
			*tests*) own+=("$input") ;;
			*) product+=("$input") ;;
			esac
		done
		[ ${#product[@]} = 0 ] || code "$source" "${product[@]}" "${only_for_tests[@]}"
		[ ${#own[@]} = 0 ] || code "$source" "${own[@]}"
	} | sha256sum | cut -c1-32
}

# Without this, a file that has moved would never make its suite due again.
check_inputs() { # SUITE
	local input all
	read -ra all <<< "${inputs[$1]}"
	for input in "${all[@]}"; do
		case $input in
		crate:*) versions "${input#crate:}" --untracked > /dev/null ;;
		*) search --quiet -e '' --untracked -- "$input" ;;
		esac || { echo "test: $input does not exist. Correct the inputs of $1 in tests/lab/suites.sh" >&2 && exit 2; }
	done
}

# The options undo what a user may have configured.
search() { git grep --no-color --no-line-number --no-column --basic-regexp --text "$@"; }

versions() { search -h -A1 -e "^name = \"$1\"" "$2" -- Cargo.lock | tr -d '\r'; } # CRATE SOURCE

# Prints the lines of files that a program would notice. While $until is set, lines are skipped up to one that matches it.
code() { # SOURCE PATH...
	{ search --null -e '' "$1" -- "${@:2}" || [ $? = 1 ]; } | perl -ne '
		($file, $_) = split /\0/, $_, 2;
		undef $until if $file ne $previous;
		$previous = $file;
		s/\r$//;
		s~^\s*//.*|(?<=[,;{})]) // [^"\n]*$~~ if $file =~ /\.(rs|m?js|ts)$/;
		if ($file =~ /\.rs$/) {
			# With rustfmt, an item ends at the depth at which it began.
			$until //= qr/^$1(\S.*)?[;},]$/ if /^( *)#\[cfg\(test\)]$/;
			$until //= qr~\*/~ if m~^\s*/\*(?!.*\*/\s*\S)~;
			# Texts in tests may have any depth, but clippy allows no item after this module.
			$until = qr/(*FAIL)/ if $until && /^mod tests \{/;
		} elsif ($file =~ /\.(m?js|ts|css)$/) {
			s~(^|\s)/\*.*?\*/|/\*\* .*?\*/~~g unless $until;
			$until //= qr~\*/~ if m~^\s*/\*~;
		} elsif ($file =~ /\.(html|xml)$/) {
			$until //= qr/-->|#}/ if /^\s*(<!--|\{#)(?!.*(-->|#})\s*\S)/;
		} elsif ($file =~ /\.sql$/) {
			s/^\s*--.*|\s+-- [^\x27\n]*$//;
		} elsif ($file !~ /\.(md|der|zst)$/) {
			s/^\s*#( .*)?$|\s+# [^"\x27\n]*$//;
			# Of a manifest, only the description of the Debian package counts, which is at its end.
			$until //= qr/^\[package.metadata.deb]/ if $file =~ /Cargo.toml$/ && /^\[package]/;
		}
		print if !$until && /\S/;
		undef $until if $until && /$until/;'
}

# Prints for each commit the minutes and the names of the suites that it makes due, by today's table.
made_due() { # COMMIT...
	local commits commit name due sum
	commits=$(git rev-list --no-walk=unsorted --abbrev-commit --min-parents=1 --end-of-options "$@" --) || exit 2
	for commit in $commits; do
		due='' sum=0
		for name in "${names[@]}"; do
			[[ ${tier[$name]} = slow && $(hash_of "$name" "$commit") != "$(hash_of "$name" "$commit^")" ]] || continue
			due+=" $name" sum=$((sum + ${minutes[$name]}))
		done
		echo "$commit $sum min$due"
	done
}
