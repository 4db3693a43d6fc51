package backup

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"time"
)

// Backups and prunes run at the same time, on machines whose clocks may be wrong, and object storage has no locks. They therefore
// compare only folder names, and the times at which the location says that files were written.
//
// A backup is superseded once its cluster has written a backup of the same name after it, in a folder that sorts later. A complete
// set also supersedes the folders of the namespaces and tenants that it no longer has, or no longer stores separately.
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

// A completeSet is a tenant or cluster set in which no member has failed.
type completeSet struct {
	*Found
	// has holds the member folders of the set and its bases, and their prefixes.
	has map[string]bool
}

func (m *Manifest) isCompleteSet() bool { return m.IsSet() && !m.IsRecords() && len(m.Failed()) == 0 }

// isMember reports whether a backup is known to have been written for a set.
func (m *Manifest) isMember() bool { return m.ForSet || m.ForPackedSet }

func newCompleteSet(set *Found, chain []*Found) *completeSet {
	s := &completeSet{Found: set, has: make(map[string]bool)}
	for _, link := range chain {
		for _, member := range link.Members {
			s.has[member], s.has[nameOf(member)] = true, true
		}
	}
	return s
}

// lacks reports whether the set has no folder of a backup's namespace or tenant. The backup must be of the set's tenant, if it has
// one. s can be nil.
func (s *completeSet) lacks(b *Found) bool {
	switch {
	case s == nil || b.Tenant == "" || b.IsRecords() || s.Tenant != "" && b.IsSet():
		return false
	case s.Tenant == "" && s.Packed == nil: // its members are tenant sets
		return !s.has[b.Tenant]
	default:
		return !s.has[nameOf(b.Folder)]
	}
}

// omits reports whether the set supersedes a backup, provided that it was written after it. s can be nil.
func (s *completeSet) omits(b *Found) bool {
	return s.lacks(b) || s != nil && s.Tenant == "" && b.ForPackedSet && !s.has[b.Folder]
}

// earlierBackups is a running backup's view of its location. The zero value has no backups.
type earlierBackups struct {
	copier  *Copier
	cluster string
	// began is when the running backup created its folder, by the location's clock.
	began    time.Time
	folders  map[string][]string
	complete *completeSet
	// ofTenants caches the last *completeSet of each tenant.
	ofTenants *sync.Map
}

// backupsBefore lists the backups that a cluster's running backup may reuse (P1).
func (c *Copier) backupsBefore(ctx context.Context, w *Writer, cluster string) (e earlierBackups, err error) {
	e = earlierBackups{copier: c, cluster: cluster, ofTenants: new(sync.Map)}
	if e.began, err = c.Place.Written(ctx, w.Folder()); err != nil {
		return e, err
	}
	if e.folders, err = foldersByName(ctx, c.Place); err != nil {
		return e, err
	}
	e.complete, err = e.lastComplete(ctx, clusterName)
	return e, err
}

// lastComplete returns the last complete set with the given prefix, or nil.
func (e *earlierBackups) lastComplete(ctx context.Context, name string) (*completeSet, error) {
	set, err := e.last(ctx, e.folders[name], func(b *Found) bool { return b.isCompleteSet() })
	if set == nil {
		return nil, err
	}
	chain, _ := Chain(ctx, e.copier.Place, set) // without it, fewer backups are reused
	return newCompleteSet(set, chain), nil
}

// omittedAt returns when the last complete set that omits a backup was written, or zero if none does.
func (e *earlierBackups) omittedAt(ctx context.Context, b *Found) (at time.Time, err error) {
	cached, _ := e.ofTenants.Load(b.Tenant)
	ofTenant, known := cached.(*completeSet)
	if !known && !b.IsSet() {
		if ofTenant, err = e.lastComplete(ctx, b.Tenant); err != nil {
			return at, err
		}
		e.ofTenants.Store(b.Tenant, ofTenant)
	}
	for _, set := range []*completeSet{ofTenant, e.complete} {
		if set.omits(b) && set.written.After(at) {
			at = set.written
		}
	}
	return at, nil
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
	omitted, err := e.omittedAt(ctx, b)
	if err != nil {
		return nil, err
	}
	if len(later) == 0 && omitted.IsZero() {
		return b, nil
	}
	written, err := b.writtenAt(ctx, e.copier.Place)
	if err != nil || written.IsZero() || !omitted.Before(written) {
		return nil, err
	}
	successor, err := e.last(ctx, later, func(other *Found) bool { return !other.written.Before(written) })
	if err != nil || successor != nil {
		return nil, err
	}
	return b, nil
}
