#!/usr/bin/env bash
# Runs the checks of a release, and prints one table for the commit. The arguments are all stages, which are make targets.
# STAGES selects some of them. Results are kept per commit, so that a later run skips the stages that have passed.
# The exit status is 0 if all selected stages have passed.
set -uo pipefail

selected=${STAGES:-$*}
selected=${selected//,/ }
for stage in $selected; do
	[[ " $* " == *" $stage "* ]] || { echo "unknown stage $stage: expected any of $*" >&2; exit 2; }
done

# make runs this script even in a dry run, and passes its options on. Every stage would then seem to pass.
if [[ ${MAKEFLAGS:-} =~ ^[[:alpha:]]*[int] ]]; then
	echo "make -n, -t and -i record no results. The selected stages are: $selected" >&2
	exit 2
fi

commit=$(git rev-parse --short=12 HEAD) || exit
unchanged() { [ -z "$(git status --porcelain)" ] && [ "$(git rev-parse --short=12 HEAD)" = "$commit" ]; }
unchanged || { echo "the results would not describe a commit: commit or stash your changes first" >&2; exit 2; }
results=bin/release-check/$commit
mkdir -p "$results" || exit

# An interrupted stage has no result, so the next run starts with it.
stopped=
trap 'stopped=yes' INT TERM HUP

status=0
for stage in $selected; do
	grep -qs '^ok' "$results/$stage" && continue
	printf '\n==> %s\n' "$stage"
	began=$SECONDS result=ok
	"${MAKE:-make}" --no-print-directory "$stage" </dev/null 2>&1 | tee "$results/$stage.log" || result=FAILED status=1
	unchanged || { echo "the files changed during $stage, so its result is not recorded" >&2; stopped=yes; }
	[ -z "$stopped" ] || { status=1; break; }
	printf '%-7s %6d s\n' "$result" $((SECONDS - began)) >"$results/$stage"
	# Keep the evidence of a failure, because a stage that passes only on its second try has found a bug.
	[ "$result" = ok ] || cat "$results/$stage.log" >>"$results/$stage.failed.log"
done

printf '\nRelease check of %s\n\n' "$commit"
for stage; do
	result=$(cat "$results/$stage" 2>/dev/null) || result='not run'
	[[ $result == ok* && -e $results/$stage.failed.log ]] && result+='  (failed earlier)'
	printf '%-20s %s\n' "$stage" "$result"
done
printf '\nThe output of each stage is in %s.\n' "$results"
exit $status
