package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Rules say which backups are kept, for each cluster, and each tenant and namespace of it, by itself. A backup is kept if one of them keeps it.
type Rules struct {
	// Last is how many of the newest ones are kept.
	Last uint
	// Within keeps backups that are at most this much older than the newest one. So nothing is removed once no more are made.
	Within time.Duration
	// The others are of how many hours, days and so on the last backup is kept. Those without any do not count.
	Hourly, Daily, Weekly, Monthly, Yearly uint
	// Cluster is the id of the cluster whose backups the rules are for, which keep all others; empty for those of all clusters.
	Cluster string
}

// ErrNoRules says that there is no rule that keeps anything.
var ErrNoRules = errors.New("no retention rule is set")

// cutShortAfter is how long after its last file a folder without a manifest is taken for one that nobody writes to.
const cutShortAfter = 24 * time.Hour

// Fate is what becomes of a backup.
type Fate struct {
	Found
	// Keep says why it is kept; it is removed if there is nothing.
	Keep []string
}

// period is a rule that keeps one backup of each of the newest hours, days and so on.
type period struct {
	count uint
	name  string
	of    func(*Fate) string
}

func (r Rules) periods() []period {
	by := func(layout string) func(*Fate) string {
		return func(b *Fate) string { return b.Time.UTC().Format(layout) }
	}
	return []period{
		{r.Last, "last", func(b *Fate) string { return b.Folder }},
		{r.Hourly, "hourly", by("2006-01-02T15")},
		{r.Daily, "daily", by(time.DateOnly)},
		{r.Weekly, "weekly", func(b *Fate) string {
			year, week := b.Time.UTC().ISOWeek()
			return fmt.Sprint(year, "-", week)
		}},
		{r.Monthly, "monthly", by("2006-01")},
		{r.Yearly, "yearly", by("2006")},
	}
}

// PlanPrune says what becomes of the backups of a place by the rules. Folders that are none of ours are not in the plan, and those
// that somebody has given another name are kept. It fails if there is a backup of which it cannot tell what it needs. It returns
// ErrNoRules if all would be removed.
func PlanPrune(ctx context.Context, place Place, rules Rules, now time.Time) ([]Fate, error) {
	if rules == (Rules{Cluster: rules.Cluster}) || rules.Within < 0 {
		return nil, ErrNoRules
	}
	list, err := List(ctx, place)
	if err != nil {
		return nil, err
	}
	plan := make([]Fate, 0, len(list))
	for _, b := range list {
		fate := Fate{Found: b}
		_, damaged := errors.AsType[*DamagedError](b.Err)
		switch {
		case errors.Is(b.Err, ErrUnfinished):
			if nameOf(b.Folder) == "" {
				continue
			}
			written, err := place.Written(ctx, b.Folder)
			if err != nil {
				return nil, err
			}
			if now.Sub(written) < cutShortAfter {
				fate.Keep = []string{"being written"}
			}
		case damaged:
			fate.Keep = []string{"damaged"} // there may be another copy of the file
		case b.Err != nil:
			return nil, fmt.Errorf("nothing was deleted, because an unreadable backup may depend on the others: %w", b.Err)
		case nameOf(b.Folder) != folderName(b.Tenant, b.Namespace):
			fate.Keep = []string{"renamed"}
		case rules.Cluster != "" && b.Cluster() != rules.Cluster:
			fate.Keep = []string{"another cluster's"}
		}
		plan = append(plan, fate)
	}
	rules.apply(plan)
	keepNeeded(plan)
	return plan, keepLocked(ctx, place, plan, now)
}

// apply has the rules keep backups.
func (r Rules) apply(plan []Fate) {
	groups := make(map[string][]*Fate)
	for i := range plan {
		if b := &plan[i]; b.Err == nil && len(b.Keep) == 0 {
			name := nameOf(b.Folder) + "/" + b.Cluster()
			groups[name] = append(groups[name], b)
		}
	}
	for _, group := range groups {
		slices.SortFunc(group, newestFirst)
		for _, b := range group {
			if r.Within > 0 && group[0].Time.Sub(b.Time) <= r.Within {
				b.Keep = append(b.Keep, "within")
			}
		}
		for _, p := range r.periods() {
			seen := ""
			for _, b := range group {
				if span := p.of(b); p.count > 0 && span != seen {
					b.Keep = append(b.Keep, p.name)
					seen, p.count = span, p.count-1
				}
			}
		}
		// A packed set that has everything anew lacks the namespaces of a shard that is down, just when their backups are needed.
		whole := slices.IndexFunc(group, func(b *Fate) bool { return len(b.Missing) == 0 })
		if group[0].Packed != nil && whole > 0 && len(group[whole].Keep) == 0 {
			group[whole].Keep = []string{"the last that lacks nothing"}
		}
	}
}

func newestFirst(a, b *Fate) int {
	return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(b.Folder, a.Folder)) // some are made within a moment
}

// keepNeeded keeps what kept backups are restored with: what they go on with, and the members of sets. One that is being written may go
// on with the newest that there was when it began.
func keepNeeded(plan []Fate) {
	at := make(map[string]*Fate, len(plan))
	for i := range plan {
		at[plan[i].Folder] = &plan[i]
	}
	var keep func(folder, why string)
	needed := func(b *Fate) {
		if b.Manifest == nil {
			return
		}
		if b.Base != "" {
			keep(b.Base, "needed by "+b.Folder)
		}
		for _, member := range b.Members {
			keep(member, "part of "+b.Folder)
		}
	}
	keep = func(folder, why string) {
		if b := at[folder]; b != nil && len(b.Keep) == 0 {
			b.Keep = []string{why}
			needed(b)
		}
	}
	for i := range plan {
		b := &plan[i]
		if len(b.Keep) == 0 {
			continue
		}
		needed(b)
		if errors.Is(b.Err, ErrUnfinished) {
			seen := make(map[string]bool)                       // it may be any cluster's
			for _, earlier := range slices.Backward(plan[:i]) { // they are in order
				if earlier.Err == nil && nameOf(earlier.Folder) == nameOf(b.Folder) && !seen[earlier.Cluster()] {
					keep(earlier.Folder, "may be needed by "+b.Folder)
					seen[earlier.Cluster()] = true
				}
			}
		}
	}
}

// Prune removes what a plan does not keep. What needs others goes before them, so that all that is left can be restored if it fails.
func Prune(ctx context.Context, place Place, plan []Fate, progress func(done, all uint64, what string)) error {
	gone := slices.DeleteFunc(slices.Clone(plan), func(b Fate) bool { return len(b.Keep) > 0 })
	rank := func(b Fate) int { // sets of clusters, sets of tenants, namespaces, and files that are not backups
		switch {
		case b.Manifest == nil:
			return 3
		case b.Tenant == "":
			return 0
		case b.IsSet():
			return 1
		default:
			return 2
		}
	}
	slices.SortFunc(gone, func(a, b Fate) int {
		if order := cmp.Compare(rank(a), rank(b)); order != 0 || a.Manifest == nil {
			return order
		}
		return newestFirst(&a, &b)
	})
	for i, b := range gone {
		if err := place.Remove(ctx, b.Folder); err != nil {
			return fmt.Errorf("deleted only %d of %d backups: %w", i, len(gone), err)
		}
		progress(uint64(i+1), uint64(len(gone)), "backups deleted")
	}
	return nil
}
