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

	"github.com/flotillakv/flotilla/internal/pacing"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// Rewind is a request to revert a namespace in place.
type Rewind struct {
	Tenant, Namespace string
	// Revision is the target in the namespace's history. If it is 0, At is used, or else the newest backup.
	Revision uint64
	At       time.Time
	// Ago is set if At was given relative to now. A repeated command then has the same Ago, and a later At.
	Ago time.Duration
	// Backups are used if the history does not reach the target. The list includes unreadable folders.
	Backups []Found
	// Named means that the operator chose the backup. Only then may it be from another cluster or an earlier tenant.
	Named bool
	// OrEarlier falls back to the last backup before At if no history covers that time.
	OrEarlier bool
	// Again rewinds even if the last rewind had the same target.
	Again bool
	// Confirm, if not nil, is called before copying, and again before each fallback to another source. An error
	// cancels the rewind.
	Confirm func(Rewound) error
}

// Rewound describes a planned or completed rewind.
type Rewound struct {
	// Was is the revision that the keys are restored from. In a plan, it is 0 if not yet known.
	Was uint64
	// GoesOn is the namespace's current revision, or 0 if unknown.
	GoesOn uint64
	// Point locates the target among the backups. It is nil if the namespace's own history is used.
	Point *Point
	// Earlier means that no history covers the target, so Point is the last backup before it.
	Earlier bool
	// Skipped explains why backups that are newer than Point are not used.
	Skipped string
	// Repeated is the time of an earlier rewind to the same target. If it is set, nothing was changed.
	Repeated time.Time
}

// request identifies the target across runs of a command. The cluster stores this text.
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

// repeats reports whether the last rewind had the same target. For the newest backup, see repeatsBackup.
func (w *Rewind) repeats(last *adminv1.Rewind) bool {
	if w.Again || w.Revision == 0 && w.At.IsZero() || last.GetRequest() != w.request() {
		return false
	}
	return w.Ago == 0 || w.At.Before(last.GetTime().AsTime())
}

// repeatsBackup reports whether a rewind without a target has selected the same backup as the last rewind.
func (w *Rewind) repeatsBackup(last *adminv1.Rewind, p Point) bool {
	return w.repeatsNewest(last) && last.GetKeysRevision() == p.Revision && last.GetKeysTime().AsTime().Equal(p.Time)
}

// repeatsNewest reports whether neither this rewind nor the last one has a target.
func (w *Rewind) repeatsNewest(last *adminv1.Rewind) bool {
	return !w.Again && w.At.IsZero() && last.GetRequest() == w.request()
}

// errRepeated ends the staging of a rewind that has already happened.
var errRepeated = errors.New("the rewind is a repetition")

func (w *Rewind) confirm(plan *Rewound) error {
	if w.Confirm == nil {
		return nil
	}
	return w.Confirm(*plan)
}

// Rewind replaces a namespace with a copy of a past state, in which every key has a new revision. Until then, the
// namespace is served unchanged. A repeated rewind is detected only if c.Cluster has the SendNamespace method.
func (c *Copier) Rewind(ctx context.Context, w Rewind) (done Rewound, err error) {
	last, err := c.lastRewind(ctx, w.Tenant, w.Namespace)
	if err != nil {
		return done, err
	}
	r, err := c.stageRewind(ctx, w, last, &done)
	if errors.Is(err, errRepeated) {
		return Rewound{Was: last.GetKeysRevision(), Repeated: last.GetTime().AsTime()}, nil
	}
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
		replaced, err := retry(ctx, c, c.Cluster.ReplaceNamespace, &adminv1.ReplaceNamespaceRequest{
			Restore: r.id, Tenant: w.Tenant, Namespace: w.Namespace, State: r.state, Rewind: record,
		})
		done.GoesOn = replaced.GetRevision()
		return err
	})
	return done, err
}

// lastRewind returns the last rewind of a namespace, or nil if there was none.
func (c *Copier) lastRewind(ctx context.Context, tenant, namespace string) (*adminv1.Rewind, error) {
	found, err := retry(ctx, c, c.Cluster.SendNamespace, &adminv1.SendNamespaceRequest{Tenant: tenant, Namespace: namespace, Step: adminv1.SendStep_SEND_STEP_LOOK})
	return found.GetRewind(), err
}

// stageRewind prepares the copy from the namespace's own history if possible, and otherwise from its backups.
func (c *Copier) stageRewind(ctx context.Context, w Rewind, last *adminv1.Rewind, done *Rewound) (r *restore, err error) {
	if w.repeats(last) {
		return nil, errRepeated
	}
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
	p, pointErr := PointAt(usable, at)
	skipped, damaged := Skipped(w.Backups, w.Tenant, w.Namespace, p, w.At)
	if damaged != nil || p.Before == nil {
		return nil, errors.Join(err, cmp.Or(damaged, foreign, pointErr))
	}
	if w.repeatsBackup(last, p) {
		return nil, errRepeated
	}
	// A rerun after an automatic backup looks the same as a new request, so neither a rewind nor a report of success is safe.
	if w.repeatsNewest(last) && !w.Named {
		return nil, fmt.Errorf("%s/%s was already rewound to a backup at %s, and nothing was changed now: to rewind it to %s and discard the later writes, add --again",
			w.Tenant, w.Namespace, last.GetTime().AsTime().Format(time.RFC3339), p.Before.Folder)
	}
	stage := func(p Point, earlier bool) (*restore, error) {
		*done = Rewound{Was: p.Revision, Point: &p, Earlier: earlier, Skipped: strings.Join(skipped, "; ")}
		if err := w.confirm(done); err != nil {
			return nil, err
		}
		return c.stagePoint(ctx, p, w.Tenant, w.Namespace, true)
	}
	if pointErr == nil {
		p.After = cmp.Or(p.After, p.Untold) // its history confirms that nothing changed, or staging fails
		if r, pointErr = stage(p, false); !errors.As(pointErr, new(noHistoryError)) {
			return r, pointErr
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

// isCloser reports whether the last rewind deleted the history for at, and restored keys no older than b.
func isCloser(last *adminv1.Rewind, b *Found, at time.Time) bool {
	return last.GetKeysTime() != nil && at.Before(last.GetTime().AsTime()) && b.Revision <= last.GetKeysRevision() &&
		!at.Before(last.GetKeysTime().AsTime())
}

// stageFromHistory makes the copy from the namespace's own history.
func (c *Copier) stageFromHistory(ctx context.Context, w Rewind, last *adminv1.Rewind, done *Rewound) (r *restore, err error) {
	then := forkPoint{of: w.Tenant + "/" + w.Namespace, revision: w.Revision, at: w.At, rewound: last}
	// End this backup before prompting, because it could expire while the prompt is open.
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

// usableBackups returns the named backup, or else the readable backups that this cluster took after the tenant
// was created. Other backups may belong to a different customer with the same name.
func (c *Copier) usableBackups(ctx context.Context, w Rewind) ([]Found, error) {
	own := slices.DeleteFunc(slices.Clone(w.Backups), func(b Found) bool { return b.Err != nil })
	if w.Named || len(own) == 0 {
		return own, nil
	}
	cluster, err := c.clusterID(ctx)
	if err != nil {
		return nil, err
	}
	owner, err := retry(ctx, c, c.Cluster.GetTenant, &adminv1.GetTenantRequest{Tenant: w.Tenant})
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

// occupiedMax is how long to wait for another backup or move of the namespace. It outlasts an abandoned backup.
const occupiedMax = 75 * time.Second

// whileOccupied retries step while another operation is using the namespace.
func whileOccupied(ctx context.Context, step func() error) error {
	for began := time.Now(); ; {
		err := step()
		if hasMetadata(err, "unfinished") && ctx.Err() == nil { // the step has made progress
			began = time.Now()
			continue
		}
		if !hasMetadata(err, "occupied") || time.Since(began) > occupiedMax {
			return err
		}
		if !pacing.Sleep(ctx, 250*time.Millisecond) {
			return err
		}
	}
}

// hasMetadata reports whether an error from the cluster has the given metadata key.
func hasMetadata(err error, name string) bool {
	refused, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return false
	}
	for _, detail := range refused.Details() {
		value, _ := detail.Value() // ignore undecodable details
		if info, ok := value.(interface{ GetMetadata() map[string]string }); ok && info.GetMetadata()[name] != "" {
			return true
		}
	}
	return false
}
