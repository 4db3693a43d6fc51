package backup

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// Fork makes a namespace that has what another one has, with the keys as they were at a revision, or at a moment if that is 0. It
// returns that revision, and the one at which the new namespace goes on.
func (c *Carrier) Fork(ctx context.Context, tenant, namespace string, revision uint64, at time.Time, toTenant, toNamespace string) (was, goesOn uint64, err error) {
	r, was, err := c.stageFork(ctx, tenant, namespace, forkPoint{revision: revision, at: at}, toTenant, toNamespace, false)
	if err != nil {
		return 0, 0, err
	}
	goesOn, err = r.end(ctx, toTenant, toNamespace)
	return was, goesOn, err
}

// stageFork makes a restore that has what a namespace has, with the keys of a moment, and returns the revision of that.
func (c *Carrier) stageFork(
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
	if was, err = then.among(&end, oldest); err != nil {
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

// clocksApartMax is how far a moment may lie ahead of the cluster's clock and still mean now.
const clocksApartMax = 10 * time.Second

// forkPoint is when a namespace had the keys that are wanted: a revision of it, or a time if that is 0. The zero time is now.
type forkPoint struct {
	of       string
	revision uint64
	at       time.Time
	// rewound is the last rewind of the namespace, or nil. The history begins there, but may have no moment for the next ten seconds.
	rewound *adminv1.Rewind
}

// beginFork begins a backup that is not written to files. The caller must call end.
func (c *Carrier) beginFork(ctx context.Context, tenant, namespace string) (id string, end func(), err error) {
	begun, err := goOn(ctx, c, c.Cluster.BeginBackup, &adminv1.BeginBackupRequest{Tenant: tenant, Namespace: namespace, RequestId: rand.Text()})
	return begun.GetBackup(), func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_, _ = goOn(ctx, c, c.Cluster.EndBackup, &adminv1.EndBackupRequest{Backup: begun.GetBackup()}) // else the cluster does, in a minute
	}, err
}

// findInHistory looks a moment up before anything is copied, and returns its revision and the current revision. Both are 0 if the
// cluster cannot say yet.
func (c *Carrier) findInHistory(ctx context.Context, id string, then forkPoint) (revision, current uint64, err error) {
	if then.revision == 0 && then.at.IsZero() {
		return 0, 0, nil
	}
	if _, err := goOn(ctx, c, c.Cluster.ReadBackup, &adminv1.ReadBackupRequest{Backup: id}); err != nil {
		return 0, 0, err
	}
	outline, err := goOn(ctx, c, c.Cluster.ReadBackup, &adminv1.ReadBackupRequest{Backup: id, Outline: true})
	if err != nil {
		return 0, 0, err
	}
	var end End
	if end.take(outline) {
		revision, err = then.among(&end, outline.GetOldestRevision())
	}
	return revision, end.Revision, err
}

// among is the revision that the namespace had at the moment, if its history still has that: it begins with the oldest revision.
func (p forkPoint) among(end *End, oldest uint64) (revision uint64, err error) {
	switch {
	case p.revision > end.Revision:
		return 0, fmt.Errorf("%s is at revision %d, so revision %d does not exist yet", p.of, end.Revision, p.revision)
	case p.revision > 0 && p.revision < oldest:
		return 0, noHistoryError{fmt.Errorf("%s has no history for revision %d: its history starts at revision %d", p.of, p.revision, oldest)}
	case p.revision > 0:
		return p.revision, nil
	case p.at.Sub(end.Time) > clocksApartMax: // such as a local time with a Z: to rewind to now would only delete the history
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
		p.of, p.at.UTC().Format(time.RFC3339), first.Add(time.Second-1).UTC().Format(time.RFC3339))} // a moment that it has
}

// noHistoryError says that a moment is compacted.
type noHistoryError struct{ error }

func (e noHistoryError) Unwrap() error { return e.error }
