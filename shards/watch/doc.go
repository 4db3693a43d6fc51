// Package watch delivers the changes of namespaces to watchers.
//
//	apply goroutine          worker of a feed           caller of Stream.Next
//	Recorder → Hub ────────→ feed.queue → index ──────→ watcher.buffer → Answer
//	                              │ too much, or a gap          ↑
//	                              └────────→ history on disk ───┘
//
// A protocol handler uses one goroutine for requests and one for responses:
//
//	stream := watch.NewStream(watch.StreamConfig{})
//	defer stream.Close()
//	err := stream.Create(hub, owner, spec)      // or Cancel, Progress, ...
//
//	answers, err := stream.Next(ctx, answers[:0])
//	for _, a := range answers { ... }           // send each
//
// A watch gets every event exactly once, in revision order. The events of one revision arrive in one response,
// unless the client requested fragments.
//
// # The life of a watch
//
//  1. Recorder. While it applies a batch, the replica records the versions written to watched namespaces, and
//     nothing for others. Once the batch is readable (R2), the events go to the namespace's feed. The feed never
//     blocks: if it is full, it records a gap instead.
//  2. Index. A worker, which runs only while the feed has work, matches each event to watches. It uses a map for
//     keys and a tree for ranges, so ten thousand watches cost a few comparisons. The buffers of all matching
//     watches share one copy of the event.
//  3. Stream. One handler goroutine reads the responses of all its client's watches, round-robin. Connect,
//     server-sent events and etcd differ only in encoding.
//  4. Falling behind. Buffers are limited per watch and per tenant. A watch that overflows leaves the index,
//     drains its buffer, and continues from the feed's recent events or from disk. It rejoins the index once it
//     has caught up. A slow watch therefore delays no other watch and holds no memory. If compaction overtakes
//     it, it fails only if it missed something: purging keeps an approximate record of which keys were deleted
//     and when (shards/mvcc/deletions.go).
//  5. Remote watches. A node without a replica relays responses from another node, at the client's pace. If that
//     node fails, the watch resumes elsewhere without the client noticing (see gateway/watching). A follower
//     catches up before a watch starts, so a client that switches nodes never sees older state.
//
// An unwatched namespace costs nothing, and an idle watch a few hundred bytes. The catalog watches its own
// records in the same way, which is how it learns of revoked API keys.
package watch
