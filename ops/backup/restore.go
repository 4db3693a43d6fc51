package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

const (
	// restorePartBytes is how much goes to the cluster at a time: others' writes wait for it some milliseconds.
	restorePartBytes = 256 << 10
	// restoreTouched is how often a restore has to hear of its caller while another one is worked on.
	restoreTouched = 15 * time.Second
)

// restore is a namespace that is being made.
type restore struct {
	*Carrier
	id      string
	parts   uint64
	touched time.Time
	state   []byte
	base    []byte
	// replaces says that it takes the place of a namespace that is used.
	replaces bool
}

func (c *Carrier) begin(ctx context.Context, tenant, namespace string, state []byte) (*restore, error) {
	return c.beginAs(ctx, tenant, namespace, state, false)
}

func (c *Carrier) beginAs(ctx context.Context, tenant, namespace string, state []byte, replaces bool) (*restore, error) {
	begun, err := goOn(ctx, c, c.Cluster.BeginRestore, &adminv1.BeginRestoreRequest{Tenant: tenant, Namespace: namespace, State: state, Replaces: replaces})
	if err != nil {
		return nil, err
	}
	return &restore{Carrier: c, id: begun.GetRestore(), touched: time.Now(), replaces: replaces}, nil
}

// writeAll brings rows in parts that hold nobody up for long.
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

// write brings the next rows.
func (r *restore) write(ctx context.Context, rows []byte) error {
	if err := r.pace(ctx, len(rows)); err != nil {
		return err
	}
	_, err := goOn(ctx, r.Carrier, r.Cluster.WriteRestore, &adminv1.WriteRestoreRequest{Restore: r.id, Part: r.parts, Rows: rows})
	r.parts, r.touched = r.parts+1, time.Now()
	return err
}

// fill brings all that a backup has, and sees that another restore is not given up meanwhile; nil is none.
func (r *restore) fill(ctx context.Context, b *Found, other *restore) error {
	chain, err := Chain(ctx, r.Place, b)
	if err != nil {
		return err
	}
	r.state, r.base = b.State, chain[0].State
	parts := partsOf(chain)
	done, all := 0, rowsBytes(parts)
	for rows, err := range rowsOf(ctx, attended{r.Place, []*restore{r, other}}, r.Keys, parts, restorePartBytes) {
		if err != nil {
			return err
		}
		if err := r.write(ctx, rows); err != nil {
			return err
		}
		if other != nil && time.Since(other.touched) > restoreTouched {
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
	_, err := goOn(ctx, r.Carrier, r.Cluster.CompleteRestore, &adminv1.CompleteRestoreRequest{
		Restore: r.id, State: r.state, Base: r.base, Parts: r.parts,
	})
	return err
}

// align brings the keys to what they were at a revision of a source.
func (r *restore) align(ctx context.Context, source *restore, revision, keys uint64) error {
	done := uint64(0)
	for from := []byte(nil); ; {
		aligned, err := goOn(ctx, r.Carrier, r.Cluster.AlignRestore, &adminv1.AlignRestoreRequest{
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
	ended, err := goOn(ctx, r.Carrier, r.Cluster.EndRestore, &adminv1.EndRestoreRequest{
		Restore: r.id, Tenant: tenant, Namespace: namespace, State: r.state, Base: r.base, Parts: r.parts,
	})
	return ended.GetRevision(), err
}

// Restore makes a namespace from a backup, and returns the revision at which it goes on.
func (c *Carrier) Restore(ctx context.Context, b *Found, tenant, namespace string) (revision uint64, err error) {
	r, err := c.begin(ctx, tenant, namespace, b.State)
	if err != nil {
		return 0, err
	}
	if err := r.fill(ctx, b, nil); err != nil {
		return 0, err
	}
	return r.end(ctx, tenant, namespace)
}

// Point is a moment of a namespace that lies between two backups: its keys are restored from the later one, as they were at a
// revision, and the rest from the earlier one.
type Point struct {
	Before, After *Found
	// Untold is the later one if After is nil only because its moments do not go back that far: keys may have been written in between.
	Untold *Found
	// Revision is what the namespace had, and Time since when.
	Revision uint64
	Time     time.Time
}

// ErrNoBackup says that no backup has a moment.
var ErrNoBackup = errors.New("no backup covers this time")

// PointAt finds a moment among the backups of a namespace. If it is that of a backup, After is nil.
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
		p.After = nil // nothing is known to have been written to keys
	}
	return p, nil
}

// Skipped checks the folders that may hold a backup of a namespace which is closer to a moment than the chosen point. The zero time means
// the newest backup. It returns an error for a damaged backup, and otherwise a note on the last folder that was skipped.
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

// RestorePoint makes a namespace that has the keys of a moment, and returns the revision at which it goes on.
func (c *Carrier) RestorePoint(ctx context.Context, p Point, tenant, namespace string) (revision uint64, err error) {
	if p.After == nil {
		return c.Restore(ctx, p.Before, tenant, namespace)
	}
	r, err := c.stagePoint(ctx, p, tenant, namespace, false)
	if err != nil {
		return 0, err
	}
	return r.end(ctx, tenant, namespace)
}

// stagePoint makes a restore that is complete, and has the keys of a moment.
func (c *Carrier) stagePoint(ctx context.Context, p Point, tenant, namespace string, replaces bool) (*restore, error) {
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

// Verify reads all files of a backup, and of those that it goes on with, and says which one is not as it was written.
func (c *Carrier) Verify(ctx context.Context, b *Found) error {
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
		if b.Packed != nil {
			c.verified[part.path()] = true
		}
		done += part.RowsBytes
		c.progress(uint64(done), uint64(all), "bytes of "+b.Folder)
	}
	return nil
}

// Chain is a backup and those that it goes on with, the first one first.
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
