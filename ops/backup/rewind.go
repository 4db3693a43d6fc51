package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// Rewind is a moment to bring a namespace back to, in place.
type Rewind struct {
	Tenant, Namespace string
	// Revision is one of its own history. If it is 0, At says when; if that is zero too, it is the newest backup.
	Revision uint64
	At       time.Time
	// Ago is set if At was given relative to now. A repeated command then has the same Ago, and a later At.
	Ago time.Duration
	// Backups are those of the namespace, for a moment that its own history does not have. Unreadable folders are included.
	Backups []Found
	// Named says that the operator has named one backup. Only then may it be of another cluster, or of an earlier tenant of the name.
	Named bool
	// OrEarlier takes the last backup before At if no history has that moment.
	OrEarlier bool
	// Again rewinds even if the last rewind was to the same moment.
	Again bool
	// Confirm is called before a copy is made, and again if that source fails and another one is tried. An error cancels the rewind.
	// It may be nil.
	Confirm func(Rewound) error
}

// Rewound is what a namespace was brought back to, or is about to be.
type Rewound struct {
	// Was is the revision whose keys it has. Before the rewind it is 0 if it is not known yet.
	Was uint64
	// GoesOn is its current revision; 0 if it is not known.
	GoesOn uint64
	// Point is the moment among the backups; nil if the keys are from its own history.
	Point *Point
	// Earlier says that no history has the requested moment, so Point is the last backup before it.
	Earlier bool
	// Skipped explains why backups that are newer than Point are not used.
	Skipped string
	// Repeated is when an earlier run rewound the namespace to this moment. If it is set, nothing was changed.
	Repeated time.Time
}

// request identifies the requested moment across runs of a command.
func (w *Rewind) request() string {
	switch {
	case w.Revision != 0:
		return fmt.Sprint("revision ", w.Revision)
	case w.Ago != 0:
		return w.Ago.String() + " ago"
	case !w.At.IsZero():
		return w.At.UTC().Format(time.RFC3339Nano)
	default:
		return "newest backup"
	}
}

// repeats reports whether the last rewind was for the same moment. A rewind without a moment resets the namespace each time.
func (w *Rewind) repeats(last *adminv1.Rewind) bool {
	if w.Again || w.Revision == 0 && w.At.IsZero() || last.GetRequest() != w.request() {
		return false
	}
	return w.Ago == 0 || w.At.Before(last.GetTime().AsTime())
}

func (w *Rewind) confirm(plan *Rewound) error {
	if w.Confirm == nil {
		return nil
	}
	return w.Confirm(*plan)
}

// Rewind makes a copy of a namespace as it was, in which every key has a new revision, and has that take its place. Until that last
// step the namespace is served and stays as it is.
func (c *Carrier) Rewind(ctx context.Context, w Rewind) (done Rewound, err error) {
	last, err := c.lastRewind(ctx, w.Tenant, w.Namespace)
	if err != nil {
		return done, err
	}
	if w.repeats(last) {
		return Rewound{Was: last.GetKeysRevision(), Repeated: last.GetTime().AsTime()}, nil
	}
	r, err := c.stageRewind(ctx, w, last, &done)
	if err != nil {
		return done, err
	}
	record := &adminv1.Rewind{Request: w.request(), KeysRevision: done.Was}
	if done.Point != nil {
		record.KeysTime = timestamppb.New(done.Point.Time)
	} else if !w.At.IsZero() {
		record.KeysTime = timestamppb.New(w.At)
	}
	err = whileOccupied(ctx, func() error {
		replaced, err := goOn(ctx, c, c.Cluster.ReplaceNamespace, &adminv1.ReplaceNamespaceRequest{
			Restore: r.id, Tenant: w.Tenant, Namespace: w.Namespace, State: r.state, Rewind: record,
		})
		done.GoesOn = replaced.GetRevision()
		return err
	})
	return done, err
}

// lastRewind returns the last rewind of a namespace, or nil if there was none or the client cannot look it up.
func (c *Carrier) lastRewind(ctx context.Context, tenant, namespace string) (*adminv1.Rewind, error) {
	sender, ok := c.Cluster.(interface {
		SendNamespace(ctx context.Context, req *adminv1.SendNamespaceRequest) (*adminv1.SendNamespaceResponse, error)
	})
	if !ok {
		return nil, nil
	}
	found, err := goOn(ctx, c, sender.SendNamespace, &adminv1.SendNamespaceRequest{Tenant: tenant, Namespace: namespace, Step: adminv1.SendStep_SEND_STEP_LOOK})
	return found.GetRewind(), err
}

// stageRewind makes the copy from the first source that has the moment: the namespace's own history, or its backups.
func (c *Carrier) stageRewind(ctx context.Context, w Rewind, last *adminv1.Rewind, done *Rewound) (r *restore, err error) {
	if w.Revision != 0 || !w.At.IsZero() {
		if r, err = c.stageFromHistory(ctx, w, last, done); !errors.As(err, new(noHistoryError)) || w.Revision != 0 || len(w.Backups) == 0 {
			return r, err
		}
	}
	usable, foreign := c.usableBackups(ctx, w)
	at := w.At
	if at.IsZero() && len(usable) > 0 {
		at = slices.MaxFunc(usable, func(a, b Found) int { return a.Time.Compare(b.Time) }).Time
	}
	p, among := PointAt(usable, at)
	skipped, damaged := Skipped(w.Backups, w.Tenant, w.Namespace, p, w.At)
	if damaged != nil || p.Before == nil {
		return nil, errors.Join(err, cmp.Or(damaged, foreign, among))
	}
	stage := func(p Point, earlier bool) (*restore, error) {
		*done = Rewound{Was: p.Revision, Point: &p, Earlier: earlier, Skipped: strings.Join(skipped, "; ")}
		if err := w.confirm(done); err != nil {
			return nil, err
		}
		return c.stagePoint(ctx, p, w.Tenant, w.Namespace, true)
	}
	if among == nil {
		p.After = cmp.Or(p.After, p.Untold) // whose history shows that nothing was written, or is refused
		if r, among = stage(p, false); !errors.As(among, new(noHistoryError)) {
			return r, among
		}
	}
	switch made := p.Before.Time.Format(time.RFC3339); {
	case !w.OrEarlier:
		return nil, fmt.Errorf("%w, and no backup covers that time: add --or-earlier to use the last backup before it, taken at %s", err, made)
	case !w.Again && isCloser(last, p.Before, w.At):
		return nil, fmt.Errorf("%w, because it was rewound at %s. The backup taken at %s is no closer to the requested time than that rewind: add --again to use it anyway",
			err, last.GetTime().AsTime().Format(time.RFC3339), made)
	}
	return stage(Point{Before: p.Before, Revision: p.Before.Revision, Time: p.Before.Time}, true)
}

// isCloser reports whether the last rewind deleted the history of a moment, and restored keys that are no older than a backup.
func isCloser(last *adminv1.Rewind, b *Found, at time.Time) bool {
	return last.GetKeysTime() != nil && at.Before(last.GetTime().AsTime()) && b.Revision <= last.GetKeysRevision() &&
		!at.Before(last.GetKeysTime().AsTime())
}

// stageFromHistory makes the copy from the namespace's own history.
func (c *Carrier) stageFromHistory(ctx context.Context, w Rewind, last *adminv1.Rewind, done *Rewound) (r *restore, err error) {
	then := forkPoint{of: w.Tenant + "/" + w.Namespace, revision: w.Revision, at: w.At, rewound: last}
	// This backup ends before the question, which may stay open for longer than the cluster waits.
	err = whileOccupied(ctx, func() error {
		id, end, err := c.beginFork(ctx, w.Tenant, w.Namespace)
		if err != nil {
			return err
		}
		defer end()
		done.Was, done.GoesOn, err = c.findInHistory(ctx, id, then)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := w.confirm(done); err != nil {
		return nil, err
	}
	then.revision = cmp.Or(done.Was, then.revision)
	err = whileOccupied(ctx, func() (err error) {
		r, done.Was, err = c.stageFork(ctx, w.Tenant, w.Namespace, then, w.Tenant, w.Namespace, true)
		return err
	})
	return r, err
}

// usableBackups are the readable backups that this cluster has made since the tenant was created, or the named backup. Others may be of
// somebody else who has the same name.
func (c *Carrier) usableBackups(ctx context.Context, w Rewind) ([]Found, error) {
	own := slices.DeleteFunc(slices.Clone(w.Backups), func(b Found) bool { return b.Err != nil })
	if w.Named || len(own) == 0 {
		return own, nil
	}
	cluster, err := c.clusterID(ctx)
	if err != nil {
		return nil, err
	}
	owner, err := goOn(ctx, c, c.Cluster.GetTenant, &adminv1.GetTenantRequest{Tenant: w.Tenant})
	if err != nil {
		return nil, err
	}
	own = slices.DeleteFunc(own, func(b Found) bool {
		return b.Cluster() != cluster || b.Time.Before(owner.GetTenant().GetCreateTime().AsTime())
	})
	if len(own) == 0 {
		return nil, fmt.Errorf("all backups of %s/%s are from another cluster or older than the tenant: to use one, name its folder", w.Tenant, w.Namespace)
	}
	return own, nil
}

// occupiedMax is how long a step waits for a namespace that is being backed up or moved: longer than the cluster keeps the backup of a
// command that has died.
const occupiedMax = 75 * time.Second

// whileOccupied takes a step again while the cluster refuses it because something else is done with the namespace.
func whileOccupied(ctx context.Context, step func() error) error {
	for began := time.Now(); ; {
		err := step()
		if !hasFact(err, "occupied") || time.Since(began) > occupiedMax {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(250 * time.Millisecond):
		}
	}
}

// hasFact reports whether the cluster has refused with a fact of this name.
func hasFact(err error, name string) bool {
	refused, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return false
	}
	for _, detail := range refused.Details() {
		value, _ := detail.Value() // what cannot be read says nothing
		if info, ok := value.(interface{ GetMetadata() map[string]string }); ok && info.GetMetadata()[name] != "" {
			return true
		}
	}
	return false
}
