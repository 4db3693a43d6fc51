// Package shared keeps a node's copies of the services and configuration documents that its clients watch.
//
//	shard ── one wait, one read per change ──► copy ── each response encoded once ──► watchers
//
// However many clients watch a service, its leader has one wait from this node. After a change, the copy reads only the instances
// that have changed (service.go), or only the versions that it does not have (documents.go). Watchers that need the same response
// share its bytes.
//
//	C1: a watcher is served only after a linearizable read that began after it joined. One-time reads are therefore linearizable,
//	    and nobody gets an older state than they have seen elsewhere. Watchers that join together share that read.
//	C2: a watcher is only told that something may have changed. It fetches its response when it can send it, so a slow or
//	    throttled watcher has no backlog, and gets all that it has missed as one difference.
//	C3: a tenant's copies use at most half of its share of the response buffer.
//	C4: a copy is only an optimization. If it cannot be updated or does not fit, its watchers get ErrBypass, and the caller sends
//	    their requests to the shard. They thereby get the same errors as without a copy.
//
// The caller authorizes and meters each watcher.
package shared
