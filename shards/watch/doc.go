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
// A watch gets every matching event exactly once, in revision order. The events of one revision arrive in one response, unless
// the client requested fragments.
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
//     node fails, the watch resumes elsewhere without the client noticing (see gateway/pipeline/watching). A follower
//     catches up before a watch starts, so a client that switches nodes never sees older state.
//
// An unwatched namespace costs nothing, and an idle watch a few hundred bytes. The catalog uses this package to watch its own
// records, which is how a node learns of revoked API keys.
//
// # Why delivery is exactly once and in order
//
// A watch has two sources of events: its buffer, which the feed fills, and the history. It keeps one position, watcher.next, and
// every earlier event has been delivered or does not match (W2). Delivery is correct if the sources never overlap and leave no
// hole between them. The argument is:
//
//  1. The feed learns of every revision, in order. The apply goroutine publishes a batch either with all of its events or as a
//     gap (Recorder.recorded, feed.publish), and a single worker processes the queue. A batch is published only once it is
//     readable (R2), so the history always reaches at least the worker's revision, feed.matched.
//  2. The history has the same events in the same order. A page is read from one consistent view, and the next page starts where
//     it ended (page.next). The recent events are equivalent, because they are contiguous (W3): a gap discards them.
//  3. From history to live: goLive holds the feed's lock, so matched cannot change. It assigns the revisions up to matched to
//     the history (historyTo), and all later revisions to the buffer (liveFrom). The watch reads that history before it delivers
//     its buffer (readsHistory). If the watch has already read past matched, liveFrom is its own position, and the worker skips
//     the events that it has delivered.
//  4. From live to history: the worker pushes all of a batch's matching events or none (feed.match, watcher.hold). If a slow
//     watch has no space for them, or the worker reaches a gap, the watch leaves the index under the same lock. Its buffer is
//     complete up to that point (W1), so it drains the buffer and reads history from the next revision (historyFrom). If it had
//     not finished the history from step 3, it discards the buffer and keeps reading from its position (watcher.fall).
//  5. Only the goroutine that calls Next advances the position of a running watch. If it has taken events that it cannot return
//     yet, it moves the position back to the first of them (giveBack), before it takes anything else from that watch.
//     If the events came from the history of step 3, and the watch has fallen back meanwhile, that history is unfinished again, so
//     giveBack discards the buffer as in step 4.
//  6. Compaction does not affect buffered or cached events. A disk read that starts below the compact revision skips ahead only
//     if mvcc.Unchanged proves that no watched key changed in between. Otherwise the watch is canceled with a
//     *mvcc.CompactedError (readPage), so the client always learns of a hole.
//  7. A Raft snapshot advances the state without publishing events, so Recorder.Restored queues a gap of unknown length. Live
//     watches fall back as in step 4, and read the snapshot's history, subject to step 6. No watch goes live again until the
//     feed knows its revision, from a later batch or from a read that began after the restore (feed.learn). Restoring a backup
//     is different, because it can discard revisions that a client has seen. A watch from before such a restore is canceled with
//     a *mvcc.CompactedError (readPage).
//
// This argument covers one replica. If the replica closes or the namespace moves, the watch's last response carries the revision
// to resume from (Answer.Resume and Answer.Lost), and gateway/pipeline/watching recreates the watch at that position on another replica.
// That replica has the same history, because it applies the same log. gateway/pipeline/watching also tracks the position of each remote
// watch, so that it can do the same if the watch's node fails.
package watch
