package backup

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/clustertime"
)

// inFuture reports whether a backup was dated by a clock that was ahead. Its real age is unknown.
func inFuture(dated, now time.Time) bool { return dated.Sub(now) > clustertime.Tolerance }

// SkipFutureDated prepares a list for choosing the newest backup of a namespace, a tenant or the cluster. It leaves out the
// backups that only appear to be the newest because they are dated in the future, and returns their folders. If cluster is not
// empty, it checks only the backups of the cluster with that ID.
//
// It fails if such a backup may really be the newest, according to the location's own record of when the files were written. That
// is also the case if this machine's clock is behind.
func (c *Copier) SkipFutureDated(ctx context.Context, list []Found, cluster, tenant, namespace string) (rest []Found, skipped []string, err error) {
	var future []Found
	past, now, reader := make(map[string][]Found), time.Now(), c.newPackReader()
	for _, b := range list {
		switch {
		case b.Err != nil || cluster != "" && b.Cluster() != cluster || b.Packed == nil && (b.Tenant != tenant || b.Namespace != namespace):
		case inFuture(b.Time, now):
			future = append(future, b)
		default:
			past[b.Cluster()] = append(past[b.Cluster()], b)
		}
	}
	// newestWith returns the newest entry that contains the wanted backup, which a packed set may not, and that backup.
	newestWith := func(entries []Found) (entry, wanted *Found, err error) {
		slices.SortStableFunc(entries, func(a, b Found) int { return a.Time.Compare(b.Time) })
		for i := range slices.Backward(entries) {
			if wanted, err = reader.extract(ctx, &entries[i], tenant, namespace); wanted != nil || err != nil {
				return &entries[i], wanted, err
			}
		}
		return nil, nil, nil
	}
	for i, b := range future {
		dated, err := reader.extract(ctx, &future[i], tenant, namespace)
		if err != nil {
			return nil, nil, err
		}
		if dated == nil {
			continue
		}
		other, newest, err := newestWith(past[b.Cluster()])
		if err != nil {
			return nil, nil, err
		}
		if other == nil || dated.Source == newest.Source && dated.Revision > newest.Revision { // a higher revision proves that it is newer
			continue
		}
		written, err := b.writtenAt(ctx, c.Place)
		if err != nil {
			return nil, nil, err
		}
		otherWritten, err := other.writtenAt(ctx, c.Place)
		if err != nil {
			return nil, nil, err
		}
		if !written.Before(otherWritten) {
			return nil, nil, fmt.Errorf("%s is dated in the future, so it may be older or newer than %s: check this machine's clock, or specify one of the two folders",
				b.Folder, other.Folder)
		}
		skipped = append(skipped, b.Folder)
	}
	return slices.DeleteFunc(slices.Clone(list), func(b Found) bool { return slices.Contains(skipped, b.Folder) }), skipped, nil
}
