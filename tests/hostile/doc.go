// Package hostile checks invariant T1 for the resources of a node. One tenant does the worst that its plan allows, while a quiet
// tenant uses the same shard. The node has 1 GiB of memory and a 2 GiB disk, which requires Linux and root.
//
// A seed determines the plan, whether backups run, and the hostile tenant's tactics. A tactic is the script of one feature, with
// extreme sizes, counts, namespaces, connections and watchers. The scripts cover the whole operation table.
//
// `make test-hostile` runs four seeds, which cover both limited plans with and without backups. For a longer search:
//
//	make test-hostile HOSTILE_SEEDS=100
//	make test-hostile HOSTILE_TIME=3m SEED=500
package hostile
