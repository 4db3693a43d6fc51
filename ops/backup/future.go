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
// backups that only appear to be the newest because they are dated in the future, and returns their folders.
//
// It fails if such a backup may really be the newest, according to the location's own record of when the files were written. That
// is also the case if this machine's clock is behind.
func SkipFutureDated(ctx context.Context, place Place, list []Found, tenant, namespace string) (rest []Found, skipped []string, err error) {
	var future []Found
	newest, now := make(map[string]Found), time.Now()
	for _, b := range list {
		switch {
		case b.Err != nil || b.Packed == nil && (b.Tenant != tenant || b.Namespace != namespace):
		case inFuture(b.Time, now):
			future = append(future, b)
		case newest[b.Cluster()].Manifest == nil || !b.Time.Before(newest[b.Cluster()].Time):
			newest[b.Cluster()] = b
		}
	}
	for _, b := range future {
		other, ok := newest[b.Cluster()]
		if !ok || b.Source == other.Source && b.Revision > other.Revision { // a higher revision proves that it is newer
			continue
		}
		written, err := place.Written(ctx, b.Folder)
		if err != nil {
			return nil, nil, err
		}
		otherWritten, err := place.Written(ctx, other.Folder)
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
