#!/usr/bin/env bash
# Measures the figures of docs/reference/performance.md. `make bench-figures` builds the binaries and installs the peers.
# The first argument is the flotilla binary, and the second is a folder for the binaries `bench` and `etcd`, which also gets the results.
# FIGURES selects scenarios by a regular expression. A failure stops nothing.
set -uo pipefail
flotilla=$1 results=$2
cd "$(dirname "${BASH_SOURCE[0]}")" || exit
plots=../../docs/performance
failed=

# measure NAME RUNS FLAG... runs a scenario. No figure comes from a single sample, so a scenario without rounds runs twice.
measure() {
	local name=$1 runs=$2 run
	shift 2
	[[ $name =~ ${FIGURES:-.} ]] || return 0
	for ((run = 1; run <= runs; run++)); do
		printf '\n==> %s, run %d of %d (%d s so far)\n' "$name" "$run" "$runs" $SECONDS
		"$results/bench" -flotilla "$flotilla" -etcd "$results/etcd" -python "${PYTHON:-python3}" -workloads none "$@" |
			tee "$results/$name-$run.txt" || failed+=" $name"
	done
}

measure million-keys 1 -keys 1000000 -callers 1024,1 -workloads put,get -rounds 5 -slice 2s
measure etcd-clients 1 -api etcd -keys 200000 -callers 256,1 -workloads put,get,txn,range -rounds 3 -slice 1500ms
measure three-nodes 1 -nodes 3 -api etcd -keys 50000 -callers 256,1 -workloads put -rounds 6 -slice 1500ms
measure slow-disk 1 -sync-delay 2ms -keys 100000 -callers 256,1 -workloads put,get -rounds 3 -slice 2s
measure locks 1 -keys 20000 -callers 64 -workloads lock,lock-one -rounds 5 -slice 2s
measure languages 1 -slice 500ms -warm-up 200ms -rounds 5 \
	-clients '^((typescript|python) (get|put|put-async|send|drain|wake)|cli get) callers=\d+ bytes=256|clients=256'
measure queues 1 -queues -rounds 3
measure sqs 1 -keys 2000 -sqs -rounds 3
measure queue-groups 1 -queue-groups 100000 -rounds 3
measure rate-limits 1 -beside-puts -callers 64,1024 -rounds 3 -slice 1s
measure neighbors 1 -neighbours 15s -neighbour-loads 25,50,100 -plot $plots/by-neighbor-load.svg
measure backup 1 -keys 200000 -backup 1000 -rounds 8
measure failover 1 -failover -rounds 5
measure plots 1 -plots $plots -rounds 3 -slice 1s
measure ten-million-keys 1 -keys 10000000 -callers 1024 -workloads put,get -rounds 3 -slice 5s
measure discovery 2 -watchers 1000
measure worst-cases 2 -worst-cases due,lease,prefix,rewrite
measure tenants 2 -tenants 100000
measure idle 2 -idle 20s -nodes 3
measure push 2 -push rate,triggers
measure regions 2 -regions 2s

printf '\nThe results are in %s (%d s).\n' "$results" $SECONDS
[ -z "$failed" ] || { echo "failed:$failed"; exit 1; }
