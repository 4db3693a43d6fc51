package catalog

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

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// A backup of a large cluster costs what has changed since the one before. It begins with a mark. Under the newest mark the shards list
// the namespaces that are written to (shards/machine/mark.go), and the catalog lists the tenants and namespaces whose records change.
//
// K2: a change is listed in its own transaction, which commits only while that mark is the newest. And a backup reads nothing before
// all its marks are set. So each change is in the backup, or listed under its mark or a later one.
//
// K3: a tenant that is created after the mark is left to the next backup, with its namespaces. Tenants and namespaces are read minutes
// apart, so one that has taken the name of another would else be backed up with the other's API keys, or its data.

const (
	// markTime is how long a shard has to take a mark: longer than its leader's change takes.
	markTime = 5 * time.Second
	// marksAtOnce is how many shards are marked at the same time.
	marksAtOnce = 256
)

// hasMark reports whether a mark is one of the last ones.
func hasMark(marks *internalv1.MarksRecord, mark *internalv1.Mark) bool {
	back, tokens := marks.GetNumber()-mark.GetNumber(), marks.GetTokens()
	return back < uint64(len(tokens)) && tokens[uint64(len(tokens))-1-back] == mark.GetToken()
}

// SetMark begins a backup of the whole cluster. goesOn says that Changed can list all that has changed since an earlier mark.
func (c *backupCatalog) SetMark(ctx context.Context, since *internalv1.ClusterMark) (mark *internalv1.ClusterMark, incremental bool, err error) {
	cluster, err := c.clusterAtLevel(ctx, machine.LevelPacks)
	if err != nil {
		return nil, false, err
	}
	mark = &internalv1.ClusterMark{Mark: &internalv1.Mark{Token: rand.Uint64()}, Shards: make(map[uint64]*internalv1.Mark)} //nolint:gosec // chance, not secrecy
	err = retryConflicts(ctx, func() error {
		r, err := read(ctx, c.store, marksKey, &internalv1.MarksRecord{})
		if err != nil {
			return err
		}
		tokens := append(r.message.GetTokens(), mark.GetMark().GetToken())
		r.message.Number, r.message.Tokens = r.message.GetNumber()+1, tokens[max(len(tokens)-machine.MarksKept, 0):]
		mark.Mark.Number, incremental = r.message.GetNumber(), cluster.GetNamespacesIndexed() && hasMark(r.message, since.GetMark())
		var t change
		t.replace(marksKey, r.revision, r.message)
		return c.commitAudited(ctx, &t, tenancy.TenantRef{}, "cluster", "all tenants are backed up, with their API keys and namespaces")
	})
	if err != nil {
		return nil, false, err
	}
	if cluster, err = c.clusterAtLevel(ctx, 0); err != nil { // after the mark, so that all that is left out is listed under it
		return nil, false, err
	}
	if mark.NextNamespaceId = cluster.GetNextNamespaceId(); cluster.GetTenantsNumbered() {
		mark.NextTenantNumber = cluster.GetLastTenantNumber() + 1
	}
	known, err := c.markShards(ctx, mark, since)
	return mark, incremental && known, err
}

// markShards has the shards take a mark, and reports whether they all know their earlier ones. A shard that had none is new: what it
// has was created or has moved since, which the catalog lists.
func (c *backupCatalog) markShards(ctx context.Context, mark, since *internalv1.ClusterMark) (known bool, err error) {
	list, err := c.dataShards(ctx)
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
			earlier := since.GetShards()[uint64(s.id)]
			set, err := responseAs[*internalv1.SetMarkResponse](c.client.proposeAt(limited, Route{Shard: s.id}, &internalv1.Command{
				Operation: &internalv1.Command_SetMark{SetMark: &internalv1.SetMark{Mark: mark.GetMark(), Since: earlier}},
			}))
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				mark.Shards[uint64(s.id)], known = mark.GetMark(), known && (earlier == nil || set.GetKnown())
				return nil
			}
			c.log.Warn("backup skipped an unreachable shard", "shard_id", s.id, "err", err)
			if mark.Unreached = append(mark.Unreached, uint64(s.id)); earlier != nil { // the next backup catches up
				mark.Shards[uint64(s.id)] = earlier
			}
			return ctx.Err()
		})
	}
	err = marking.Wait()
	slices.Sort(mark.GetUnreached())
	return known, err //nolint:wrapcheck // the context's
}

// checkMark refuses a mark that the cluster has not set, or has forgotten. So whoever reads with one is in the audit log.
func (c *backupCatalog) checkMark(ctx context.Context, mark *internalv1.ClusterMark) error {
	r, err := read(ctx, c.store, marksKey, &internalv1.MarksRecord{})
	if err == nil && !hasMark(r.message, mark.GetMark()) {
		err = errMarkUnknown
	}
	return err
}

// Changed lists a page of the tenants, and TENANT/NAMESPACE, that have changed between two marks, or after them. next is nil at the end.
// The catalog comes after the shards: a namespace that leaves a shard meanwhile takes its row along, and is found there.
func (c *backupCatalog) Changed(ctx context.Context, since, mark *internalv1.ClusterMark, from *internalv1.ChangedPlace) (names []string, next *internalv1.ChangedPlace, err error) {
	if err := c.checkMark(ctx, since); err != nil {
		return nil, nil, err
	}
	for _, shard := range slices.Sorted(maps.Keys(since.GetShards())) {
		if from.GetCatalog() || shard < from.GetShardId() || mark.GetShards()[shard] == nil || slices.Contains(mark.GetUnreached(), shard) {
			continue
		}
		return c.changedOn(ctx, shard, &internalv1.ChangedRequest{Since: since.GetShards()[shard].GetNumber(), From: from.GetFrom()})
	}
	part := span{prefix: changedPrefix, after: fmt.Sprintf("%016x", since.GetMark().GetNumber()), limit: pageMax}
	if from.GetCatalog() {
		part.after = string(from.GetFrom())
	}
	next = &internalv1.ChangedPlace{Catalog: true}
	more, err := c.list(ctx, part, func(key string, _ *flotillav1.KeyValue) error {
		_, name, _ := strings.Cut(key, "/")
		names, next.From = append(names, name), []byte(key)
		return nil
	})
	if !more {
		next = nil
	}
	return names, next, err
}

// changedOn lists a page of what has changed on a shard.
func (c *backupCatalog) changedOn(ctx context.Context, shard uint64, req *internalv1.ChangedRequest) (names []string, next *internalv1.ChangedPlace, err error) {
	page, err := responseAs[*internalv1.ChangedResponse](c.client.query(ctx, shards.ShardID(shard), 0, req))
	if err != nil {
		return nil, nil, fmt.Errorf("list changes on shard %d: %w", shard, err)
	}
	ids := make([]tenancy.NamespaceID, len(page.GetNamespaceIds()))
	for i, id := range page.GetNamespaceIds() {
		ids[i] = tenancy.NamespaceID(id)
	}
	found, err := c.namespaces.namesOf(ctx, ids)
	if next = (&internalv1.ChangedPlace{ShardId: shard, From: page.GetTo()}); len(page.GetTo()) == 0 {
		next.ShardId++
	}
	return slices.Collect(maps.Values(found)), next, err
}

// ForgetChanges removes some of what is listed under marks that are forgotten. It reports whether there may be more.
func (c *backupCatalog) ForgetChanges(ctx context.Context) (more bool, err error) {
	marks, err := read(ctx, c.store, marksKey, &internalv1.MarksRecord{})
	if err != nil || marks.message.GetNumber() <= machine.MarksKept {
		return false, err
	}
	var t change
	old := span{prefix: changedPrefix, before: fmt.Sprintf("%016x", marks.message.GetNumber()-machine.MarksKept+1), limit: pageMax}
	more, err = c.list(ctx, old, func(name string, _ *flotillav1.KeyValue) error {
		t.remove(changedPrefix + name)
		return nil
	})
	if err != nil || len(t.keys) == 0 {
		return false, err
	}
	return more, c.commit(ctx, &t)
}
