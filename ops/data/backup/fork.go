package backup

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// Fork copies a namespace, with its keys as of a revision, or as of a time if revision is 0. It returns the
// source revision and the current revision of the new namespace.
func (c *Copier) Fork(ctx context.Context, tenant, namespace string, revision uint64, at time.Time, toTenant, toNamespace string) (was, current uint64, err error) {
	r, was, err := c.stageFork(ctx, tenant, namespace, forkPoint{revision: revision, at: at}, toTenant, toNamespace, false)
	if err != nil {
		return 0, 0, err
	}
	current, err = r.end(ctx, toTenant, toNamespace)
	return was, current, err
}

// stageFork copies a namespace into a pending restore, reverts the keys to then, and returns that revision.
func (c *Copier) stageFork(
	ctx context.Context, tenant, namespace string, then forkPoint, toTenant, toNamespace string, replaces bool,
) (r *restore, was uint64, err error) {
	id, endBackup, err := c.beginFork(ctx, tenant, namespace)
	if err != nil {
		return nil, 0, err
	}
	defer endBackup()
	then.of = tenant + "/" + namespace
	if _, _, err := c.findInHistory(ctx, id, then); err != nil {
		return nil, 0, err
	}
	if r, err = c.beginAs(ctx, toTenant, toNamespace, nil, replaces); err != nil {
		return nil, 0, err
	}
	var end End
	oldest := uint64(0)
	err = c.read(ctx, id, nil, func(part *adminv1.ReadBackupResponse) error {
		oldest = part.GetOldestRevision()
		if err := r.writeAll(ctx, part.GetHistory()); err != nil {
			return err
		}
		return r.writeAll(ctx, part.GetRows())
	}, &end)
	if err != nil {
		return nil, 0, err
	}
	if was, err = then.resolve(&end, oldest); err != nil {
		return nil, 0, err
	}
	r.state, r.base = end.State, end.State
	if was == end.Revision && !replaces {
		return r, was, nil
	}
	if err := r.complete(ctx); err != nil {
		return nil, 0, err
	}
	return r, was, r.align(ctx, r, was, end.Keys)
}

// clockSkewMax is how far a time may be ahead of the cluster's clock and still mean now.
const clockSkewMax = 10 * time.Second

// forkPoint selects a past state by revision, or by time if revision is 0. The zero time means now.
type forkPoint struct {
	of       string
	revision uint64
	at       time.Time
	// rewound is the last rewind, or nil. History starts there, but may have no Moment for the next ten seconds.
	rewound *adminv1.Rewind
}

// beginFork begins a backup that is not written to files. The caller must call end.
func (c *Copier) beginFork(ctx context.Context, tenant, namespace string) (id string, end func(), err error) {
	begun, err := retry(ctx, c, c.Cluster.BeginBackup, &adminv1.BeginBackupRequest{Tenant: tenant, Namespace: namespace, RequestId: rand.Text()})
	return begun.GetBackup(), func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_, _ = retry(ctx, c, c.Cluster.EndBackup, &adminv1.EndBackupRequest{Backup: begun.GetBackup()}) // otherwise it expires in a minute
	}, err
}

// findInHistory resolves a point before anything is copied, and returns its revision and the current revision.
// Both are 0 if the cluster does not know them yet.
func (c *Copier) findInHistory(ctx context.Context, id string, then forkPoint) (revision, current uint64, err error) {
	if then.revision == 0 && then.at.IsZero() {
		return 0, 0, nil
	}
	if _, err := retry(ctx, c, c.Cluster.ReadBackup, &adminv1.ReadBackupRequest{Backup: id}); err != nil {
		return 0, 0, err
	}
	outline, err := retry(ctx, c, c.Cluster.ReadBackup, &adminv1.ReadBackupRequest{Backup: id, Outline: true})
	if err != nil {
		return 0, 0, err
	}
	var end End
	if end.take(outline) {
		revision, err = then.resolve(&end, outline.GetOldestRevision())
	}
	return revision, end.Revision, err
}

// resolve returns the revision of the point. It fails unless the history, which starts at oldest, contains it.
func (p forkPoint) resolve(end *End, oldest uint64) (revision uint64, err error) {
	switch {
	case p.revision > end.Revision:
		return 0, fmt.Errorf("%s is at revision %d, so revision %d does not exist yet", p.of, end.Revision, p.revision)
	case p.revision > 0 && p.revision < oldest:
		return 0, noHistoryError{fmt.Errorf("%s has no history for revision %d: its history starts at revision %d", p.of, p.revision, oldest)}
	case p.revision > 0:
		return p.revision, nil
	case p.at.Sub(end.Time) > clockSkewMax: // probably local time with a Z; rewinding to now would only delete history
		return 0, fmt.Errorf("%s is in the future: the cluster's time is %s", p.at.UTC().Format(time.RFC3339), end.Time.UTC().Format(time.RFC3339))
	case p.at.IsZero() || !p.at.Before(end.Time):
		return end.Revision, nil
	}
	first := end.Time
	for _, known := range slices.Backward(end.Moments) {
		if known.Revision < oldest {
			break
		}
		if first = time.UnixMilli(known.TimeMS); !first.After(p.at) {
			return known.Revision, nil
		}
	}
	if begins := p.rewound.GetRevision(); begins != 0 && begins >= oldest {
		if first = p.rewound.GetTime().AsTime(); !first.After(p.at) {
			return begins, nil
		}
	}
	return 0, noHistoryError{fmt.Errorf("%s has no history for %s: its history starts at %s",
		p.of, p.at.UTC().Format(time.RFC3339), first.Add(time.Second-1).UTC().Format(time.RFC3339))} // rounded up to a time within the history
}

// noHistoryError means that the requested point has been compacted.
type noHistoryError struct{ error }

func (e noHistoryError) Unwrap() error { return e.error }
