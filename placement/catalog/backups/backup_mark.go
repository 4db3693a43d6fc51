package backups

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// The cost of an incremental cluster backup is proportional to the changes since the previous backup. Each backup
// starts by setting a mark. Under the newest mark, shards list the namespaces that are written
// (shards/machine/mark.go), and the catalog lists the tenants and namespaces whose records change.
//
// K2: a change is listed in its own transaction, which commits only if the mark is still the newest. A backup
// reads nothing until all its marks are set. Each change is therefore either in the backup, or listed under its
// mark or a later mark.
//
// K3: a tenant created after the mark is left to the next backup, with its namespaces. Tenants and namespaces are
// read minutes apart, so a tenant that reuses a name could otherwise be backed up with its predecessor's API keys
// or data.

const (
	// markTime is the timeout for marking a shard. It allows for a leader election.
	markTime = 5 * time.Second
	// marksAtOnce limits how many shards are marked concurrently.
	marksAtOnce = 256
)

// hasMark reports whether a mark is among the retained marks.
func hasMark(marks *internalv1.MarksRecord, mark *internalv1.Mark) bool {
	back, tokens := marks.GetNumber()-mark.GetNumber(), marks.GetTokens()
	return back < uint64(len(tokens)) && tokens[uint64(len(tokens))-1-back] == mark.GetToken()
}

// SetMark starts a cluster backup. incremental is true if Changed can list all changes since the earlier mark.
func (c *Exporter) SetMark(ctx context.Context, since *internalv1.ClusterMark) (mark *internalv1.ClusterMark, incremental bool, err error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return nil, false, err
	}
	mark = &internalv1.ClusterMark{Mark: &internalv1.Mark{Token: rand.Uint64()}, Shards: make(map[uint64]*internalv1.Mark)} //nolint:gosec // not security-sensitive
	err = store.RetryConflicts(ctx, func() error {
		r, err := store.Read(ctx, c.store, store.MarksKey, &internalv1.MarksRecord{})
		if err != nil {
			return err
		}
		tokens := append(r.Message.GetTokens(), mark.GetMark().GetToken())
		r.Message.Number, r.Message.Tokens = r.Message.GetNumber()+1, tokens[max(len(tokens)-machine.MarksKept, 0):]
		mark.Mark.Number, incremental = r.Message.GetNumber(), cluster.GetNamespacesIndexed() && hasMark(r.Message, since.GetMark())
		var t store.Txn
		t.Replace(store.MarksKey, r.Revision, r.Message)
		return c.audit.Commit(ctx, &t, tenancy.TenantRef{}, "cluster", "all tenants backed up, with their API keys and namespaces")
	})
	if err != nil {
		return nil, false, err
	}
	if cluster, err = c.store.Cluster(ctx); err != nil { // after the mark, so that skipped tenants are listed under it
		return nil, false, err
	}
	if mark.NextNamespaceId = cluster.GetNextNamespaceId(); cluster.GetTenantsNumbered() {
		mark.NextTenantNumber = cluster.GetLastTenantNumber() + 1
	}
	known, err := c.markShards(ctx, mark, since)
	return mark, incremental && known, err
}

// markShards sets a mark on the data shards, and reports whether they all still have their earlier marks. A shard
// without an earlier mark is new. Its namespaces were created or moved since then, so the catalog lists them.
func (c *Exporter) markShards(ctx context.Context, mark, since *internalv1.ClusterMark) (known bool, err error) {
	list, err := c.allocator.DataShards(ctx)
	if err != nil {
		return false, err
	}
	var mu sync.Mutex
	var marking errgroup.Group
	marking.SetLimit(marksAtOnce)
	known = true
	for _, s := range list {
		marking.Go(func() error {
			limited, cancel := context.WithTimeout(ctx, markTime)
			defer cancel()
			earlier := since.GetShards()[uint64(s.ID)]
			set, err := store.ResponseAs[*internalv1.SetMarkResponse](c.client.ProposeAt(limited, namespaces.Route{Shard: s.ID}, &internalv1.Command{
				Operation: &internalv1.Command_SetMark{SetMark: &internalv1.SetMark{Mark: mark.GetMark(), Since: earlier}},
			}))
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				mark.Shards[uint64(s.ID)], known = mark.GetMark(), known && (earlier == nil || set.GetKnown())
				return nil
			}
			c.log.Warn("backup skipped an unreachable shard", "shard_id", s.ID, "err", err)
			if mark.Unreached = append(mark.Unreached, uint64(s.ID)); earlier != nil { // the next backup catches up
				mark.Shards[uint64(s.ID)] = earlier
			}
			return ctx.Err()
		})
	}
	err = marking.Wait()
	slices.Sort(mark.GetUnreached())
	return known, err //nolint:wrapcheck // the context's
}

// checkMark rejects an unknown or expired mark. This ensures that every backup appears in the audit log.
func (c *Exporter) checkMark(ctx context.Context, mark *internalv1.ClusterMark) error {
	r, err := store.Read(ctx, c.store, store.MarksKey, &internalv1.MarksRecord{})
	if err == nil && !hasMark(r.Message, mark.GetMark()) {
		err = errMarkUnknown
	}
	return err
}

// Changed returns a page of the TENANT and TENANT/NAMESPACE names that changed between two marks or later. next is
// nil at the end. The catalog is listed after the shards, because a namespace that moves during the listing
// disappears from its shard's list and appears in the catalog's.
func (c *Exporter) Changed(ctx context.Context, since, mark *internalv1.ClusterMark, from *internalv1.ChangedPlace) (names []string, next *internalv1.ChangedPlace, err error) {
	if err := c.checkMark(ctx, since); err != nil {
		return nil, nil, err
	}
	for _, shard := range slices.Sorted(maps.Keys(since.GetShards())) {
		if from.GetCatalog() || shard < from.GetShardId() || mark.GetShards()[shard] == nil || slices.Contains(mark.GetUnreached(), shard) {
			continue
		}
		return c.changedOn(ctx, shard, &internalv1.ChangedRequest{Since: since.GetShards()[shard].GetNumber(), From: from.GetFrom()})
	}
	part := store.Span{Prefix: store.ChangedPrefix, After: fmt.Sprintf("%016x", since.GetMark().GetNumber()), Limit: store.PageMax}
	if from.GetCatalog() {
		part.After = string(from.GetFrom())
	}
	next = &internalv1.ChangedPlace{Catalog: true}
	more, err := c.store.List(ctx, part, func(key string, _ *flotillav1.KeyValue) error {
		_, name, _ := strings.Cut(key, "/")
		names, next.From = append(names, name), []byte(key)
		return nil
	})
	if !more {
		next = nil
	}
	return names, next, err
}

// changedOn returns a page of one shard's changes.
func (c *Exporter) changedOn(ctx context.Context, shard uint64, req *internalv1.ChangedRequest) (names []string, next *internalv1.ChangedPlace, err error) {
	page, err := store.ResponseAs[*internalv1.ChangedResponse](c.client.QueryShard(ctx, shards.ShardID(shard), 0, req))
	if err != nil {
		return nil, nil, fmt.Errorf("list changes on shard %d: %w", shard, err)
	}
	ids := make([]tenancy.NamespaceID, len(page.GetNamespaceIds()))
	for i, id := range page.GetNamespaceIds() {
		ids[i] = tenancy.NamespaceID(id)
	}
	found, err := c.namespaces.NamesOf(ctx, ids)
	if next = (&internalv1.ChangedPlace{ShardId: shard, From: page.GetTo()}); len(page.GetTo()) == 0 {
		next.ShardId++
	}
	return slices.Collect(maps.Values(found)), next, err
}

// ForgetChanges deletes a batch of the changes listed under expired marks. It reports whether there may be more.
func (c *Exporter) ForgetChanges(ctx context.Context) (more bool, err error) {
	marks, err := store.Read(ctx, c.store, store.MarksKey, &internalv1.MarksRecord{})
	if err != nil || marks.Message.GetNumber() <= machine.MarksKept {
		return false, err
	}
	var t store.Txn
	old := store.Span{Prefix: store.ChangedPrefix, Before: fmt.Sprintf("%016x", marks.Message.GetNumber()-machine.MarksKept+1), Limit: store.PageMax}
	more, err = c.store.List(ctx, old, func(name string, _ *flotillav1.KeyValue) error {
		t.Remove(store.ChangedPrefix + name)
		return nil
	})
	if err != nil || len(t.Keys) == 0 {
		return false, err
	}
	return more, c.store.Commit(ctx, &t)
}
