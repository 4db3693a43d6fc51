// Package node assembles a server from its components, starts them in dependency order, and stops them in reverse.
// node.go connects the components and lists the startup steps. listeners.go has the table of ports: to add a
// protocol, write its package and add a row there.
//
// # The node lifecycle
//
//  1. Identity. The data directory holds the node ID and the cluster ID (ops/data/datadir). A new node bootstraps a
//     cluster, or gets the cluster ID from a running node. Nodes identify each other by ID, so addresses can change.
//     Each node stores the node directory on disk, and checks it with the other nodes before trusting it. A node that
//     seems to have lost its disk does not bootstrap (former_cluster.go). Nodes authenticate each other with
//     certificates or a join secret (authentication.go).
//  2. Existing replicas start immediately, because the catalog may need them for its quorum. A replica that has lost
//     its log does not start (ops/data/repair). If the data directory may be an older copy, its replicas are
//     isolated until other nodes have responded (ops/data/rollback).
//  3. Joining. The node registers in the catalog, and then holds a liveness lease. It is rejected if it belongs to
//     another cluster, its name is taken, it is a clone of a running node, or its version is too old.
//  4. Placement assigns replicas to it (see package placement).
//  5. Routing. A gateway sends a write to the shard's leader, according to the local replica or the last rejection.
//     Two nodes share one stream (gateway/pipeline/peer). Each tenant has a fair share of it and of the requests in flight, so
//     a stalled tenant delays only itself. An error reports whether the write was sent (E1). Until the deadline, the
//     gateway retries writes that were certainly not applied, or that have a request ID. Pipelines still keep the
//     order per key: a rejected write waits for earlier writes to its key that are in flight, and fails if one has
//     overtaken it. A node that does not respond for three seconds is disconnected. Pipelines report the leaders of
//     their namespaces, and the SDK calls them directly, so most calls are not forwarded.
//  6. Upgrades. The oldest version determines the cluster's feature level. Commands that require a higher level are
//     rejected before they are proposed, because a replica halts on an unknown command. Changes to existing commands
//     or to the state machine's own behavior take effect with RaiseLevel, which the shard's leader proposes once the
//     level is reached. Otherwise, replicas on older nodes would diverge (R4). Below
//     machine.LevelServing, the node serves no clients and starts little background work (serving_level.go).
//  7. Losing leadership. A deposed leader reports unknown outcomes to its callers as soon as it has caught up with
//     the new leader. A node that is shutting down transfers its leadership first.
package node
