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

// A prune and a backup can run at the same time, on different machines. Object storage has no locks, so they follow these rules:
//
//   - A set writes its first file before its members. A prune keeps everything that such an unfinished set may use.
//   - A plan can be old when the operator confirms it, so Prune first looks for backups that have started since.
//   - A backup checks that its base and its members still exist before it writes its manifest, and fails otherwise. This covers
//     prunes by older versions, and wrong clocks.

// keepForRunningSets keeps the backups that unfinished sets may have written, or may use as a base or as a fallback. For each name,
// these are the last backup that was complete when the set began, and all later backups. The plan must be sorted by folder.
func keepForRunningSets(ctx context.Context, place Place, plan []Fate) error {
	written := make(map[string]time.Time)
	for _, set := range plan {
		scope := nameOf(set.Folder)
		if !errors.Is(set.Err, ErrUnfinished) || len(set.Keep) == 0 || strings.Contains(scope, ".") {
			continue
		}
		began, err := time.Parse("."+folderTime, set.Folder[len(scope):])
		if err != nil {
			continue
		}
		reached := make(map[string]bool)
		for i := range slices.Backward(plan) {
			b := &plan[i]
			if b.Err != nil || scope != clusterName && scope != b.Tenant || reached[b.group()] {
				continue
			}
			if _, known := written[b.Folder]; !known {
				if written[b.Folder], err = place.Written(ctx, b.Folder); err != nil && !errors.Is(err, fs.ErrNotExist) {
					return err
				}
			}
			reached[b.group()] = written[b.Folder].Before(began) && !inFuture(b.Time, began)
			if len(b.Keep) == 0 {
				b.Keep = []string{"may be needed by " + set.Folder}
			}
		}
	}
	return nil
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
	err = keepForRunningSets(ctx, place, plan)
	keepNeeded(plan)
	return plan, err
}

// finishIfIntact is like Finish, but fails if the backup's base or one of its members has been deleted.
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
