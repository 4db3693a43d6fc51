// Package watching runs watches on local or remote replicas, and resumes them when a node fails or a namespace
// moves. It gets replica locations from the router, and leaves authorization to gateway/pipeline/route.
//
// # The life of a watched change, over two nodes
//
//	A: caller ← Watches.Next ← stream ← relay ← source ⇐ B: gateway/pipeline/peer ← stream ← hub ← replica
//
// A client watches on node A, but only node B has a replica of the shard. Files without a directory are in this
// package.
//
//  1. gateway/protocols/connectapi/watch.go receives the request. gateway/pipeline/route/watch.go checks rate limits and
//     permissions, and finds the namespace's Place.
//  2. watches.go assigns the watch ID. An up-to-date local replica would serve the watch through shards/watch.
//     Without one, remote.go forwards it to B, over one source that all the client's watches on B share
//     (gateway/pipeline/peer/watch_source.go).
//  3. On B, gateway/pipeline/peer/watch_server.go waits for the replica to apply all committed entries
//     (shards/host/recency.go), so that the client never sees older state than before. If that takes too long, A
//     tries another node. Otherwise, B starts the watch and notifies A.
//  4. B's replica applies a change. Once it is readable, shards/watch adds it to the client's stream on B, and
//     gateway/pipeline/peer/watch_server.go sends it.
//  5. On A, remote.go records the watch's progress and adds the change to the client's stream
//     (shards/watch/relay.go). It stops receiving until the client reads it, so a slow client's backlog stays in
//     B's history, apart from a bounded buffer.
//  6. Watches.Next returns and meters the change (counted.go), and the protocol handler sends it.
//  7. If B fails, resume.go moves the watch. beginAway in remote.go tries nodes in the order of Hosts in
//     placement/catalog/cluster/directory.go, but those in A's region first. The watch resumes at the recorded revision, and skips
//     events that were already delivered. The client notices only if no node is found in time, or if all keep
//     failing at the same revision (interruptions.go). The watch then fails with the revision to resume from.
//  8. If the namespace moves, the shard cancels the watch with an error. Place.Find finds the new shard
//     (place.go), and watches resume there in the same way, a few at a time.
//
// Steps 7 and 8 also apply to watches on local replicas.
//
// If A itself is cut off, only the client can move the watch. gateway/pipeline/internal/reach detects that, and cutoff.go fails the
// watch with the revision to resume from. The exceptions are internal watches, and etcd watches that do not require a leader.
package watching
