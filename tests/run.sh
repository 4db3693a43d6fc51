#!/usr/bin/env bash
# Runs test suites, which are make targets, and ends with a summary of the skipped and failed tests.
# Each argument is a stage. The suites of a stage are joined by "+" and run at the same time.
# The caller builds the binary. A failure stops nothing, and nothing is retried.
set -uo pipefail

logs=$(mktemp -d) || exit
trap 'rm -rf "$logs"' EXIT
# Each suite is a process group, so that a signal can stop all of it.
groups=
trap 'kill -TERM -- $groups 2>/dev/null; wait; exit 130' INT TERM HUP

# label NAME prefixes each line, because suites print at the same time. It omits gotestsum's list of skipped tests, which the
# summary replaces.
label() {
	local hidden=
	while IFS= read -r line || [ -n "$line" ]; do
		case $line in
		*'=== Skipped'*) hidden=yes ;;
		*'=== Failed'* | *'=== Errors'* | *'DONE '*) hidden= ;;
		esac
		[ -n "$hidden" ] || printf '%-8s| %s\n' "$1" "$line"
	done
}

run() {
	local began=$SECONDS result=ok
	"${MAKE:-make}" --no-print-directory -o program -o faults-program "$1" 2>&1 | tee "$logs/$1.log" | label "${1#test-}" || result=FAILED
	printf '%-7s %-22s %4d s\n' "$result" "$1" $((SECONDS - began)) >>"$logs/results"
}

# output prints the logs without colors.
output() {
	LC_ALL=C sed -E 's/\x1b\[[0-9;]*m//g' "$logs"/*.log
}

# list TITLE EXPRESSION... prints the test names that sed expressions find in the logs.
list() {
	local title=$1 names
	shift
	names=$(output | LC_ALL=C sed -nE "${@/#/-e}" | sort -u)
	printf '\n%s: %d\n' "$title" "$(grep -c . <<<"$names")"
	[ -z "$names" ] || printf '%s\n' "$names"
}

# skipped lists the skipped tests with their reasons. A test whose reason names a make target belongs to that target, and is only counted.
skipped() {
	output | LC_ALL=C awk '
		function record(name, reason) {
			if (match(reason, /make [a-z][a-z-]*/)) {
				target = substr(reason, RSTART + 5, RLENGTH - 5)
				if (!count[target]++) targets[++kinds] = target
				elsewhere++
			} else {
				names = names "  " name ": " reason "\n"
				others++
			}
		}
		test != "" && /^ / { reason = $0; sub(/^ *([^ ]*: )?/, "", reason); next }
		test != "" { record(test, reason); test = "" }
		/^=== SKIP: / { test = $3 " " $4; reason = "" }
		/^ *﹣ / { name = $0; sub(/^ *﹣ /, "", name); sub(/ \([0-9.]+ms\).*/, "", name); sub(/.*ms\) *#? */, ""); record("TypeScript: " name, $0) }
		/ \.\.\. skipped/ { name = $0; sub(/ \.\.\. skipped.*/, "", name); sub(/.* \.\.\. skipped */, ""); record("Python: " name, $0) }
		END {
			if (test != "") record(test, reason)
			for (i = 1; i <= kinds; i++) line = line (i > 1 ? ", " : "") targets[i] " " count[targets[i]]
			if (elsewhere) printf "\nRun by other make targets: %d (%s)\n", elsewhere, line
			printf "\nSkipped: %d\n%s", others, names
		}'
}

started=0
for stage in "$@"; do
	for suite in ${stage//+/ }; do
		printf '\n==> %s\n' "$suite"
		set -m
		run "$suite" </dev/null &
		set +m
		groups+=" -$!"
		started=$((started + 1))
	done
	wait
	groups=
done

# The expressions match gotestsum, node --test and Python's unittest.
printf '\n==> Summary (%d s)\n' $SECONDS
skipped
passed=$(grep -c '^ok' "$logs/results")
if [ "$passed" != "$started" ]; then
	# The first errors are repeated here, because a CI system may keep only the end of a long log.
	printf '\nFirst errors:\n'
	output | grep -aE -m1 -A40 'WARNING: DATA RACE|The fake clock has stopped' | grep -aE 'RACE|clock has|oroutine|\.go:' | sed -E 's/^\s+/  /' | cut -c1-200
	output | grep -aE -A8 'Error Trace:|TempDir RemoveAll|^(panic|fatal error|FAIL|ERROR): |^✖ failing tests' | head -n 60 | cut -c1-300
fi
list Failed 's/^=== FAIL: (.*) \(.*/  \1/p' 's/^ *✖ ([^ ].*) \([0-9.]+ms\).*/  TypeScript: \1/p' 's/^(FAIL|ERROR): (\w+ \(.*\)).*/  Python: \2/p'
echo
cat "$logs/results"
[ "$passed" = "$started" ] && exit
trap - EXIT
echo "The output of each suite is in $logs."
exit 1
