package route

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// ownNamespacesMax is the size of one generation of ownWrites. A proxy's connection can write to any number of namespaces.
const ownNamespacesMax = 128

// ownWrites holds the revision of a connection's last write to each namespace. The leader acknowledges a forwarded
// write before the local replica has applied it, so a serializable read could otherwise miss that write.
type ownWrites struct {
	mu sync.Mutex
	// recent replaces older when it is full.
	recent, older map[tenancy.NamespaceID]uint64
}

// ownWritesOf returns nil for a call without a connection.
func ownWritesOf(ctx context.Context) *ownWrites {
	return meter.StateOf[ownWrites](intercept.ConnectionOf(ctx))
}

func (w *ownWrites) record(namespace tenancy.NamespaceID, revision uint64) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	last, known := w.recent[namespace]
	if !known {
		last = w.older[namespace]
		if w.recent == nil || len(w.recent) == ownNamespacesMax {
			w.recent, w.older = make(map[tenancy.NamespaceID]uint64), w.recent
		}
	}
	w.recent[namespace] = max(last, revision)
}

func (w *ownWrites) last(namespace tenancy.NamespaceID) uint64 {
	if w == nil {
		return 0
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(w.recent[namespace], w.older[namespace])
}

// revisioned is a response that reports the namespace's revision.
type revisioned interface{ GetRevision() uint64 }

// recordWrite remembers a write before it is acknowledged. Lease renewals change no keys.
func (a *admitted) recordWrite(ctx context.Context, response proto.Message) {
	if _, renews := a.request.(*flotillav1.KeepAliveRequest); a.command == nil || renews {
		return
	}
	if written, ok := response.(revisioned); ok {
		ownWritesOf(ctx).record(a.route.Namespace, written.GetRevision())
	}
}

// missesOwnWrite reports whether a serializable read is older than the last write of its connection. The caller then
// repeats it as a linearizable read. A replica that has the write therefore needs no quorum.
func (a *admitted) missesOwnWrite(ctx context.Context, response proto.Message, err error) bool {
	if a.consistency != shards.Serializable {
		return false
	}
	written := ownWritesOf(ctx).last(a.route.Namespace)
	if future, ok := errors.AsType[*mvcc.FutureRevisionError](err); ok {
		return uint64(future.Revision) < written
	}
	read, ok := response.(revisioned)
	return err == nil && ok && read.GetRevision() < written
}
