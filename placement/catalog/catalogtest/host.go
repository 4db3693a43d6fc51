// Package catalogtest runs a catalog on a test's shards, and injects faults into its access to them.
package catalogtest

import (
	"context"
	"errors"
	"iter"
	"sync"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Host is a catalog.Host for local shards that can simulate outages.
type Host struct {
	shards *host.Host

	// mu guards the rest.
	mu sync.Mutex
	// down fails all calls except watches.
	down error
	// leaderless fails calls that need a quorum.
	leaderless error
	// ended is closed to end the watches.
	ended chan struct{}
	// hang withholds watch responses.
	hang bool
	// blind keeps those of looks back.
	blind bool
}

// NewHost makes a host over shards.
func NewHost(h *host.Host) *Host { return &Host{shards: h, ended: make(chan struct{})} }

// SetDown makes proposals and queries fail with an error, or lets them through
// again if it is nil.
func (h *Host) SetDown(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.down = err
}

// SetLeaderless makes proposals and linearizable queries fail with an error, or lets them
// through again if it is nil.
func (h *Host) SetLeaderless(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leaderless = err
}

// refuses returns a call's injected error, if any.
func (h *Host) refuses(c shards.Consistency) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.down == nil && c == shards.Linearizable {
		return h.leaderless
	}
	return h.down
}

// EndWatches ends all watches.
func (h *Host) EndWatches() {
	h.mu.Lock()
	defer h.mu.Unlock()
	close(h.ended)
	h.ended = make(chan struct{})
}

// SetHang makes watches hang, those that begin too: they show that they have begun,
// and nothing more.
func (h *Host) SetHang(hang bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hang = hang
}

// SetBlind keeps catalogs from finding out that watches hang: the record that they
// look at is not given to them.
func (h *Host) SetBlind(blind bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.blind = blind
}

// looks reports whether a request is a read that should hang.
func (h *Host) looks(request proto.Message) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	get, ok := request.(*flotillav1.GetRequest)
	return ok && h.blind && string(get.GetKey()) == "cluster"
}

func (h *Host) hangs() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.hang
}

func (h *Host) end() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ended
}

// Propose implements catalog.Host.
func (h *Host) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	if err := h.refuses(shards.Linearizable); err != nil {
		return nil, err
	}
	return h.shards.Propose(ctx, shard, tenant, command)
}

// Query implements catalog.Host.
func (h *Host) Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (response proto.Message, err error) {
	if err := h.refuses(c); err != nil {
		return nil, err
	}
	if h.looks(request) {
		<-ctx.Done()
		return nil, context.Cause(ctx)
	}
	return h.shards.Query(ctx, shard, ns, c, request)
}

var errWatchEnded = errors.New("the test ended the watch")

// Watch implements catalog.Host.
func (h *Host) Watch(ctx context.Context, shard shards.ShardID, owner watch.Owner, spec watch.Spec) iter.Seq2[watch.Answer, error] {
	return func(yield func(watch.Answer, error) bool) {
		ended := h.end()
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		go func() {
			select {
			case <-ended:
				cancel(errWatchEnded)
			case <-ctx.Done():
			}
		}()
		for answer, err := range h.shards.Watch(ctx, shard, owner, spec) {
			if err == nil && !answer.Created && h.hangs() {
				<-ctx.Done()
				err = context.Cause(ctx)
			}
			if !yield(answer, err) {
				return
			}
		}
	}
}
