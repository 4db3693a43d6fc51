package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

const (
	// restorePartBytes is the size of a restore request. Each delays other writes by a few milliseconds.
	restorePartBytes = 256 << 10
	// keepAliveInterval is how often an idle backup or restore is kept alive.
	keepAliveInterval = 15 * time.Second
)

// restore is a namespace restore in progress.
type restore struct {
	*Copier
	id      string
	parts   uint64
	touched time.Time
	state   []byte
	base    []byte
	// replaces means that it will replace a live namespace.
	replaces bool
}

func (c *Copier) beginAs(ctx context.Context, tenant, namespace string, state []byte, replaces bool) (*restore, error) {
	begun, err := retry(ctx, c, c.Cluster.BeginRestore, &adminv1.BeginRestoreRequest{Tenant: tenant, Namespace: namespace, State: state, Replaces: replaces})
	if err != nil {
		return nil, err
	}
	return &restore{Copier: c, id: begun.GetRestore(), touched: time.Now(), replaces: replaces}, nil
}

// writeAll sends rows in chunks of restorePartBytes.
func (r *restore) writeAll(ctx context.Context, rows []byte) error {
	for len(rows) > 0 {
		n := cut(rows, restorePartBytes)
		if err := r.write(ctx, rows[:n]); err != nil {
			return err
		}
		rows = rows[n:]
	}
	return nil
}

// write sends the next part.
func (r *restore) write(ctx context.Context, rows []byte) error {
	if err := r.pace(ctx, len(rows)); err != nil {
		return err
	}
	r.notePushTargets(rows)
	_, err := retry(ctx, r.Copier, r.Cluster.WriteRestore, &adminv1.WriteRestoreRequest{Restore: r.id, Part: r.parts, Rows: rows})
	r.parts, r.touched = r.parts+1, time.Now()
	return err
}

// fill sends all rows of a backup. Meanwhile it keeps other alive, unless that is nil.
func (r *restore) fill(ctx context.Context, b *Found, other *restore) error {
	chain, err := Chain(ctx, r.Place, b)
	if err != nil {
		return err
	}
	r.state, r.base = b.State, chain[0].State
	parts := partsOf(chain)
	done, all := 0, rowsBytes(parts)
	for rows, err := range rowsOf(ctx, keepAlivePlace{r.Place, []*restore{r, other}}, r.Keys, parts, restorePartBytes) {
		if err != nil {
			return err
		}
		if err := r.write(ctx, rows); err != nil {
			return err
		}
		if other != nil && time.Since(other.touched) > keepAliveInterval {
			if err := other.write(ctx, nil); err != nil {
				return err
			}
		}
		done += len(rows)
		r.progress(uint64(done), uint64(all), "bytes")
	}
	return nil
}

func (r *restore) complete(ctx context.Context) error {
	_, err := retry(ctx, r.Copier, r.Cluster.CompleteRestore, &adminv1.CompleteRestoreRequest{
		Restore: r.id, State: r.state, Base: r.base, Parts: r.parts,
	})
	return err
}

// align sets the keys to their state at a revision of source.
func (r *restore) align(ctx context.Context, source *restore, revision, keys uint64) error {
	done := uint64(0)
	for from := []byte(nil); ; {
		aligned, err := retry(ctx, r.Copier, r.Cluster.AlignRestore, &adminv1.AlignRestoreRequest{
			Restore: r.id, Source: source.id, Revision: revision, From: from, Rewrite: r.replaces,
		})
		if err != nil {
			return err
		}
		if from = aligned.GetTo(); len(from) == 0 {
			return nil
		}
		done += aligned.GetKeys()
		r.progress(done, max(keys, done), "keys reverted")
	}
}

func (r *restore) end(ctx context.Context, tenant, namespace string) (revision uint64, err error) {
	ended, err := retry(ctx, r.Copier, r.Cluster.EndRestore, &adminv1.EndRestoreRequest{
		Restore: r.id, Tenant: tenant, Namespace: namespace, State: r.state, Base: r.base, Parts: r.parts,
	})
	return ended.GetRevision(), err
}

// Restore creates a namespace from a backup, and returns its revision.
func (c *Copier) Restore(ctx context.Context, b *Found, tenant, namespace string) (revision uint64, err error) {
	r, err := c.beginAs(ctx, tenant, namespace, b.State, false)
	if err != nil {
		return 0, err
	}
	if err := r.fill(ctx, b, nil); err != nil {
		return 0, err
	}
	return r.end(ctx, tenant, namespace)
}

// Point is a point in time between two backups. Keys are restored from the history in After, and everything
// else from Before.
type Point struct {
	Before, After *Found
	// Untold is the later backup if After is nil only because its Moments start too late. Keys may have changed.
	Untold *Found
	// Revision is the revision at that point, and Time is when it was recorded.
	Revision uint64
	Time     time.Time
}

// ErrNoBackup means that no backup covers the requested time.
var ErrNoBackup = errors.New("no backup covers this time")

// PointAt locates a time among the backups of a namespace. After is nil if a backup matches it exactly.
func PointAt(list []Found, at time.Time) (Point, error) {
	var p Point
	var oldest *Found
	for i := range list {
		b := &list[i]
		switch {
		case b.Err != nil:
			continue
		case !b.Time.After(at):
			if p.Before == nil || b.Time.After(p.Before.Time) {
				p.Before = b
			}
		case p.After == nil || b.Time.Before(p.After.Time):
			p.After = b
		}
		if oldest == nil || b.Time.Before(oldest.Time) {
			oldest = b
		}
	}
	switch {
	case oldest == nil:
		return p, fmt.Errorf("%w: the namespace has no backups", ErrNoBackup)
	case p.Before == nil:
		return p, fmt.Errorf("%w: the oldest backup, %s, was taken at %s", ErrNoBackup, oldest.Folder, oldest.Time.Format(time.RFC3339))
	}
	p.Revision, p.Time = p.Before.Revision, p.Before.Time
	if p.Time.Equal(at) {
		p.After = nil
		return p, nil
	}
	if p.After == nil {
		return p, fmt.Errorf("%w: the newest backup, %s, was taken at %s; restore it, or take a new backup", ErrNoBackup, p.Before.Folder, p.Time.Format(time.RFC3339))
	}
	if p.After.Source != p.Before.Source {
		return p, fmt.Errorf("%w: the namespace was deleted and recreated between %s and %s; restore one of them",
			ErrNoBackup, p.Before.Folder, p.After.Folder)
	}
	for _, m := range p.After.Moments {
		if time := time.UnixMilli(m.TimeMS); !time.After(at) && m.Revision >= p.Revision {
			p.Revision, p.Time = m.Revision, time.UTC()
		}
	}
	if p.Revision == p.Before.Revision {
		if p.After.Revision != p.Revision && !slices.ContainsFunc(p.After.Moments, func(m Moment) bool { return m.TimeMS <= at.UnixMilli() }) {
			p.Untold = p.After
		}
		p.After = nil // no known key changes
	}
	return p, nil
}

// Skipped looks for folders that may hold a backup closer to at than p. A zero at means the newest backup. It
// returns an error for a damaged backup, and otherwise a note on the last skipped folder.
func Skipped(list []Found, tenant, namespace string, p Point, at time.Time) (notes []string, err error) {
	if p.Before != nil && p.Before.Time.Equal(at) {
		return nil, nil
	}
	// Folder names end with the second in which the backup began, so they sort by time.
	began := func(b *Found) string {
		if name := nameOf(b.Folder); name != "" {
			return b.Folder[len(name):]
		}
		return "." + b.Time.UTC().Format(folderTime) // it was renamed
	}
	after := ""
	for i := range list {
		b := &list[i]
		ours := b.Err == nil && b.Tenant == tenant && b.Namespace == namespace
		if ours && !at.IsZero() && b.Time.After(at) && (after == "" || began(b) < after) {
			after = began(b)
		}
	}
	for i := range list {
		b := &list[i]
		if name := nameOf(b.Folder); name != folderName(tenant, namespace) && name != clusterName ||
			p.Before != nil && began(b) <= began(p.Before) || after != "" && began(b) >= after {
			continue
		}
		switch {
		case errors.Is(b.Err, ErrUnfinished):
			notes = []string{b.Folder + " has no manifest: it is unfinished or incomplete"}
		case b.Err != nil:
			return nil, fmt.Errorf("%w; to use an older backup, name its folder", b.Err)
		case !b.IsSet() && p.Before != nil && b.Cluster() != p.Before.Cluster():
			notes = []string{b.Folder + " is from another cluster"}
		}
	}
	return notes, nil
}

// RestorePoint creates a namespace with its keys as of p, and returns its revision.
func (c *Copier) RestorePoint(ctx context.Context, p Point, tenant, namespace string) (revision uint64, err error) {
	if p.After = cmp.Or(p.After, p.Untold); p.After == nil { // the later history confirms that nothing changed, or staging fails
		return c.Restore(ctx, p.Before, tenant, namespace)
	}
	r, err := c.stagePoint(ctx, p, tenant, namespace, false)
	if err != nil {
		return 0, err
	}
	return r.end(ctx, tenant, namespace)
}

// stagePoint prepares a complete restore with the keys as of p, without naming it.
func (c *Copier) stagePoint(ctx context.Context, p Point, tenant, namespace string, replaces bool) (*restore, error) {
	r, err := c.beginAs(ctx, tenant, namespace, p.Before.State, replaces)
	if err != nil {
		return nil, err
	}
	if err := r.fill(ctx, p.Before, nil); err != nil {
		return nil, err
	}
	if p.After == nil {
		if err := r.complete(ctx); err != nil {
			return nil, err
		}
		return r, r.align(ctx, r, p.Before.Revision, p.Before.Keys)
	}
	later, err := c.beginAs(ctx, tenant, namespace, p.After.State, replaces)
	if err != nil {
		return nil, err
	}
	if err := later.fill(ctx, p.After, r); err != nil {
		return nil, err
	}
	for _, one := range []*restore{later, r} {
		if err := one.complete(ctx); err != nil {
			return nil, err
		}
	}
	err = r.align(ctx, later, p.Revision, p.Before.Keys)
	if connect.CodeOf(err) == connect.CodeOutOfRange {
		return nil, noHistoryError{fmt.Errorf("%s has no history for this time: restore either that backup or %s (%w)", p.After.Folder, p.Before.Folder, err)}
	}
	return r, err
}

// Verify reads every file of a backup and its bases, and returns an error for the first damaged file.
func (c *Copier) Verify(ctx context.Context, b *Found) error {
	chain, err := Chain(ctx, c.Place, b)
	if err != nil {
		return err
	}
	if c.verified == nil {
		c.verified = make(map[string]bool)
	}
	parts := partsOf(chain)
	done, all := 0, rowsBytes(parts)
	for _, part := range parts {
		if !c.verified[part.path()] {
			if err := errors.Join(ctx.Err(), part.verify(ctx, c.Place, c.Keys)); err != nil {
				return err
			}
		}
		if b.Packed != nil || b.IsRecords() {
			c.verified[part.path()] = true
		}
		done += part.RowsBytes
		c.progress(uint64(done), uint64(all), "bytes of "+b.Folder)
	}
	return nil
}

// Chain returns a backup and its bases, oldest first.
func Chain(ctx context.Context, place Place, b *Found) ([]*Found, error) {
	chain := []*Found{b}
	for b.Base != "" {
		base, err := Open(ctx, place, b.Base)
		if err != nil {
			return nil, fmt.Errorf("%s depends on %s: %w", b.Folder, b.Base, err)
		}
		if base.Revision != b.Since || base.Source != b.Source || len(chain) == chainMax {
			return nil, &DamagedError{File: b.Base + "/" + manifestName, Why: "is not the backup that " + b.Folder + " depends on"}
		}
		b = &Found{Folder: b.Base, Manifest: base}
		chain = append(chain, b)
	}
	slices.Reverse(chain)
	return chain, nil
}
