package backups

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// This file has the catalog's part of following the leased keys that change during a rewind. See shards/machine/rewind_changes.go.

// pausedKeysTime limits each comparison of leased keys while callers wait for the swap.
const pausedKeysTime = 2 * time.Second

// errRewindOvertaken ends an attempt that cannot compare all the keys that it must. Clients repeat the call for a limited time.
var errRewindOvertaken = &refusal.Error{
	Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
	Message:  "the rewind could not keep up with the namespace's writes and compactions",
	Advice:   "nothing was changed, try again while the namespace is less busy",
	Metadata: refusal.Metadata{"occupied": "it is being rewound"},
}

// comparedUpTo is the position in a live namespace's history before which all changes have been compared with the rewound copy.
type comparedUpTo struct {
	namespace tenancy.NamespaceID
	position  []byte
}

// presentPosition returns the end of a namespace's history, or nil below its feature level.
func (c *Restorer) presentPosition(ctx context.Context, live namespaces.Route) (*comparedUpTo, error) {
	if err := c.store.RequireLevel(ctx, machine.LevelHolders); errors.As(err, new(*shards.LevelError)) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	end, err := c.client.Export(ctx, live, &internalv1.ExportNamespace{Issued: true, Changes: true, Epoch: live.Epoch})
	return &comparedUpTo{live.Namespace, end.GetTo()}, err
}

// compareChanges compares the keys that have changed in the live namespace, and advances the position. It reports whether it has
// reached the end of the history. That fails if the changes were compacted, or if the time limit passes first.
func (c *Restorer) compareChanges(ctx context.Context, rewound, live namespaces.Route, compared *comparedUpTo, until time.Time) (done bool, err error) {
	for compared != nil && compared.namespace == live.Namespace {
		page, err := c.client.Export(ctx, live, &internalv1.ExportNamespace{Issued: true, Changes: true, From: compared.position, Epoch: live.Epoch})
		if err != nil || len(page.GetTo()) == 0 {
			return false, err
		}
		if keys := page.GetChangedKeys(); len(keys) > 0 {
			if _, err := c.compareKeys(ctx, rewound, live, comparison{only: keys, keyLeases: true}); err != nil {
				return false, err
			}
		}
		if compared.position = page.GetTo(); !page.GetMore() || hasPassed(until) {
			return !page.GetMore(), nil
		}
	}
	return false, nil
}

// compareKeys compares leased keys, and then the etcd locks among them, which get their create revisions back. It reports whether
// it has finished in time.
func (c *Restorer) compareKeys(ctx context.Context, rewound, live namespaces.Route, what comparison) (done bool, err error) {
	what.leasedKeys = true
	next, err := c.reconcile(ctx, rewound, live, what)
	if err == nil && next == nil {
		next, err = c.reconcile(ctx, rewound, live, comparison{etcdLocks: true, only: what.only, until: what.until})
	}
	return next == nil, err
}

// keepHoldersPaused finishes the comparison of leased keys and lock holders while callers wait. If the changed keys are unknown or too
// many, it compares all leased keys. It fails rather than miss a key, because a lock could then have two holders.
func (c *Restorer) keepHoldersPaused(ctx context.Context, rewound, live namespaces.Route, compared *comparedUpTo) error {
	if err := c.store.RequireLevel(ctx, machine.LevelHolders); errors.As(err, new(*shards.LevelError)) {
		return nil
	} else if err != nil {
		return err
	}
	done, err := c.compareChanges(ctx, rewound, live, compared, time.Now().Add(pausedKeysTime))
	if err == nil && !done {
		done, err = c.compareKeys(ctx, rewound, live, comparison{until: time.Now().Add(pausedKeysTime)})
	}
	if err != nil {
		return err
	}
	if !done {
		return errRewindOvertaken
	}
	return c.keepHolders(ctx, rewound, live)
}

// hasPassed reports whether a time limit is set and has passed.
func hasPassed(limit time.Time) bool { return !limit.IsZero() && time.Now().After(limit) }
