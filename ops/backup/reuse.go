package backup

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"
)

// Backups and prunes run at the same time, on machines whose clocks may be wrong, and object storage has no locks. They therefore
// compare only folder names, and the times at which the location says that files were written.
//
// A backup is superseded once its cluster has written a backup of the same name after it, in a folder that sorts later. A cluster
// set supersedes the folders of the namespaces that it no longer stores separately.
//
// P1: a backup creates its folder before it looks at other backups. It never reuses a superseded backup as a base or a fallback.
//
// P2: a prune deletes a backup only if it was superseded before any running backup that could reuse it began.

// writtenAt returns when the location last wrote to a backup's folder, or zero if it is gone.
func (b *Found) writtenAt(ctx context.Context, place Place) (_ time.Time, err error) {
	if b.written.IsZero() {
		if b.written, err = place.Written(ctx, b.Folder); errors.Is(err, fs.ErrNotExist) {
			return time.Time{}, nil
		}
	}
	return b.written, err
}

// A completeSet is a cluster set in which no member has failed.
type completeSet struct {
	*Found
	// has holds the member folders of the set and its bases, and their prefixes.
	has map[string]bool
}

func (m *Manifest) isCompleteSet() bool { return m.Tenant == "" && len(m.Failed()) == 0 }

func newCompleteSet(set *Found, chain []*Found) *completeSet {
	s := &completeSet{Found: set, has: make(map[string]bool)}
	for _, link := range chain {
		for _, member := range link.Members {
			s.has[member], s.has[nameOf(member)] = true, true
		}
	}
	return s
}

// omits reports whether the set supersedes a namespace backup, provided that it was written after it. s can be nil.
func (s *completeSet) omits(b *Found) bool {
	return s != nil && !b.IsSet() && (b.ForPackedSet && !s.has[b.Folder] || s.Packed != nil && !s.has[nameOf(b.Folder)])
}

// earlierBackups is a running backup's view of its location. The zero value has no backups.
type earlierBackups struct {
	copier  *Copier
	cluster string
	// began is when the running backup created its folder, by the location's clock.
	began    time.Time
	folders  map[string][]string
	complete *completeSet
}

// backupsBefore lists the backups that a cluster's running backup may reuse (P1).
func (c *Copier) backupsBefore(ctx context.Context, w *Writer, cluster string) (e earlierBackups, err error) {
	e = earlierBackups{copier: c, cluster: cluster}
	if e.began, err = c.Place.Written(ctx, w.Folder()); err != nil {
		return e, err
	}
	if e.folders, err = foldersByName(ctx, c.Place); err != nil {
		return e, err
	}
	set, err := e.last(ctx, e.folders[clusterName], func(b *Found) bool { return b.isCompleteSet() })
	if set != nil {
		chain, _ := Chain(ctx, c.Place, set) // without it, fewer backups are reused
		e.complete = newCompleteSet(set, chain)
	}
	return e, err
}

// last returns the cluster's last backup among folders that matches and was complete when the running backup began, or nil.
func (e *earlierBackups) last(ctx context.Context, folders []string, matches func(*Found) bool) (*Found, error) {
	for _, folder := range slices.Backward(folders) {
		list, err := openAll(ctx, e.copier.Place, []string{folder})
		if err != nil {
			return nil, err
		}
		if b := &list[0]; b.Err == nil && b.Cluster() == e.cluster {
			written, err := b.writtenAt(ctx, e.copier.Place)
			if err != nil {
				return nil, err
			}
			if !written.After(e.began) && matches(b) {
				return b, nil
			}
		}
	}
	return nil, nil
}

// newest returns the backup with the given prefix that the running backup may reuse, or nil.
func (e *earlierBackups) newest(ctx context.Context, name string) (*Found, error) {
	if len(e.folders[name]) == 0 {
		return nil, nil
	}
	b, err := e.copier.newest(ctx, e.folders[name], e.cluster)
	if b == nil {
		return nil, err
	}
	return e.unlessSuperseded(ctx, b)
}

// unlessSuperseded returns b, or nil if a prune may be about to delete it.
func (e *earlierBackups) unlessSuperseded(ctx context.Context, b *Found) (*Found, error) {
	later := slices.DeleteFunc(slices.Clone(e.folders[nameOf(b.Folder)]), func(folder string) bool { return folder <= b.Folder })
	if len(later) == 0 && !e.complete.omits(b) {
		return b, nil
	}
	written, err := b.writtenAt(ctx, e.copier.Place)
	if err != nil || written.IsZero() || e.complete.omits(b) && !e.complete.written.Before(written) {
		return nil, err
	}
	successor, err := e.last(ctx, later, func(other *Found) bool { return !other.written.Before(written) })
	if err != nil || successor != nil {
		return nil, err
	}
	return b, nil
}
