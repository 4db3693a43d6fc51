package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"
)

// keepReusable keeps the backups that a running or a later backup may reuse (P2). The plan must be sorted by folder.
func keepReusable(ctx context.Context, place Place, plan []Fate) error {
	running, err := runningBackups(ctx, place, plan)
	if err != nil {
		return err
	}
	complete, later := lastCompleteSets(plan, func(*Fate) bool { return true }), make(map[string][]*Found)
	for i := range slices.Backward(plan) {
		b := &plan[i]
		if b.Err != nil {
			continue
		}
		successors := later[b.group()]
		if later[b.group()] = append(successors, &b.Found); len(b.Keep) > 0 {
			continue
		}
		for _, set := range complete.around(&b.Found) {
			if set.omits(&b.Found) {
				successors = append([]*Found{set.Found}, successors...)
			}
		}
		superseded, err := supersededAt(ctx, place, &b.Found, successors)
		if err != nil {
			return err
		}
		if superseded.IsZero() {
			b.Keep = []string{"may be needed by the next backup"}
		}
		for _, r := range slices.Concat(running[clusterName], running[b.Tenant], running[nameOf(b.Folder)]) {
			if !superseded.Before(r.began) {
				b.Keep = []string{"may be needed by " + r.folder}
			}
		}
	}
	return nil
}

// supersededAt returns when one of its successors superseded a backup, or zero if none has. It tries the last successor first.
func supersededAt(ctx context.Context, place Place, b *Found, successors []*Found) (time.Time, error) {
	written, err := b.writtenAt(ctx, place)
	if err != nil {
		return time.Time{}, err
	}
	for _, next := range slices.Backward(successors) {
		if at, err := next.writtenAt(ctx, place); err != nil || !at.Before(written) {
			return at, err
		}
	}
	return time.Time{}, nil
}

type runningBackup struct {
	folder string
	began  time.Time
}

// runningBackups returns the unfinished backups that a plan keeps, by prefix.
func runningBackups(ctx context.Context, place Place, plan []Fate) (map[string][]runningBackup, error) {
	running := make(map[string][]runningBackup)
	for _, b := range plan {
		if !errors.Is(b.Err, ErrUnfinished) || len(b.Keep) == 0 {
			continue
		}
		times, err := place.writeTimes(ctx, b.Folder)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		began := slices.MinFunc(append(times, timeOf(b.Folder)), time.Time.Compare)
		running[nameOf(b.Folder)] = append(running[nameOf(b.Folder)], runningBackup{b.Folder, began})
	}
	return running, nil
}

// writtenSince reports whether a backup in the list confirms that the location's clock has reached a time.
func writtenSince(ctx context.Context, place Place, list []Found, since time.Time) (bool, error) {
	for i := range slices.Backward(list) {
		if timeOf(list[i].Folder).Before(since) {
			continue
		}
		if written, err := list[i].writtenAt(ctx, place); err != nil || !written.Before(since) {
			return err == nil, err
		}
	}
	return false, nil
}

// refreshPlan returns a copy of a plan that also keeps what backups have begun to use since the plan was made.
func refreshPlan(ctx context.Context, place Place, plan []Fate) ([]Fate, error) {
	added, err := foldersOf(ctx, place)
	if err != nil {
		return nil, err
	}
	plan = slices.DeleteFunc(slices.Clone(plan), func(b Fate) bool { return errors.Is(b.Err, ErrUnfinished) && len(b.Keep) > 0 })
	for _, b := range plan {
		delete(added, b.Folder)
	}
	list, err := openAll(ctx, place, slices.DeleteFunc(slices.Collect(maps.Keys(added)), func(folder string) bool { return nameOf(folder) == "" }))
	if err != nil {
		return nil, err
	}
	for _, b := range list {
		plan = append(plan, Fate{Found: b, Keep: []string{"new"}})
	}
	slices.SortFunc(plan, func(a, b Fate) int { return strings.Compare(a.Folder, b.Folder) })
	err = keepReusable(ctx, place, plan)
	keepNeeded(plan)
	return plan, err
}

// finishIfIntact is like Finish, but fails if the backup's base or one of its members has been deleted, for example by
// the prune of an older version.
func (w *Writer) finishIfIntact(ctx context.Context, end End) (*Manifest, error) {
	needed := slices.Clone(w.manifest.contents())
	if end.Base != "" {
		needed = append(needed, end.Base)
	}
	list, err := openAll(ctx, w.place, needed)
	if err != nil {
		return nil, err
	}
	for _, b := range list {
		if b.Err != nil {
			return nil, fmt.Errorf("%s depends on %s, which was deleted or damaged during the backup: run it again", w.folder, b.Folder)
		}
	}
	if w.manifest.IsSet() && !w.manifest.IsRecords() { // a set that runs for a day looks abandoned
		if _, err := (partOf{w.manifest.Parts[0], &Found{Folder: w.folder}}).read(ctx, w.place); err != nil {
			return nil, err
		}
	}
	return w.Finish(ctx, end)
}
