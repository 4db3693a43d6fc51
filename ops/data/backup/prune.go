package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/internal/clustertime"
)

// Rules is a retention policy, applied separately to each cluster, tenant and namespace. Any rule can keep a backup.
type Rules struct {
	// Last is the number of most recent backups to keep.
	Last uint
	// Within is a maximum age relative to the newest backup, so nothing expires if backups stop.
	Within time.Duration
	// These keep the last backup of that many hours, days and so on. Periods without a backup do not count.
	Hourly, Daily, Weekly, Monthly, Yearly uint
	// Cluster restricts pruning to the backups of the cluster with this ID. Empty means all clusters.
	Cluster string
}

// ErrNoRules means that the rules would keep nothing.
var ErrNoRules = errors.New("no retention rule is set")

// abandonedAfter is how long after its last write a folder without a manifest counts as abandoned.
const abandonedAfter = 24 * time.Hour

// Fate is the pruning decision for a backup.
type Fate struct {
	Found
	// Keep lists the reasons to keep the backup. If it is empty, the backup is removed.
	Keep []string
}

// group identifies the backups that share a name and a cluster.
func (f *Fate) group() string { return nameOf(f.Folder) + "/" + f.Cluster() }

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

// PlanPrune decides which backups to keep. It ignores unrelated folders and keeps renamed, archived and future-dated backups.
// It fails if it cannot determine a backup's dependencies, and returns ErrNoRules if the rules would keep nothing.
func PlanPrune(ctx context.Context, place Place, rules Rules, now time.Time) ([]Fate, error) {
	return planPrune(ctx, place, rules, now, nil)
}

// planPrune also keeps the backups whose deletion the clock defers. The clock can be nil.
func planPrune(ctx context.Context, place Place, rules Rules, now time.Time, clock *clustertime.Clock) ([]Fate, error) {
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
			written, err := fate.writtenAt(ctx, place)
			if err != nil {
				return nil, err
			}
			deadline, abandoned := written.Add(abandonedAfter), false
			if !written.IsZero() && !now.Before(deadline) && !clock.Defers(deadline) { // this machine's clock may be ahead
				if abandoned, err = writtenSince(ctx, place, list, deadline); err != nil {
					return nil, err
				}
			}
			if !abandoned {
				fate.Keep = []string{"being written"}
			}
		case damaged:
			fate.Keep = []string{"damaged"} // there may be another copy of the file
		case errors.Is(b.Err, ErrArchived):
			fate.Keep = []string{"archived"} // its cluster is unknown
		case b.Err != nil:
			return nil, fmt.Errorf("nothing was deleted, because an unreadable backup may depend on the others: %w", b.Err)
		case nameOf(b.Folder) != folderName(b.Tenant, b.Namespace):
			fate.Keep = []string{"renamed"}
		case rules.Cluster != "" && b.Cluster() != rules.Cluster:
			fate.Keep = []string{"another cluster's"}
		case inFuture(b.Time, now):
			fate.Keep = []string{"dated in the future"}
		case clock.Defers(b.Time.Add(rules.Within)):
			fate.Keep = []string{"the time is unconfirmed"}
		}
		plan = append(plan, fate)
	}
	rules.apply(plan)
	if err := keepReusable(ctx, place, plan); err != nil {
		return nil, err
	}
	if err := keepForArchived(ctx, place, plan); err != nil {
		return nil, err
	}
	keepNeeded(plan)
	return plan, keepLocked(ctx, place, plan, now)
}

// apply marks the backups that the rules keep.
func (r Rules) apply(plan []Fate) {
	groups := make(map[string][]*Fate)
	for i := range plan {
		if b := &plan[i]; b.Err == nil && len(b.Keep) == 0 {
			groups[b.group()] = append(groups[b.group()], b)
		}
	}
	for _, group := range groups {
		slices.SortFunc(group, newestFirst)
	}
	dropFormerMembers(plan, groups)
	for _, group := range groups {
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
		// A full set omits the namespaces of a shard that is down, which is when their backups matter most.
		whole := slices.IndexFunc(group, func(b *Fate) bool { return len(b.Missing) == 0 })
		if whole > 0 && len(group[whole].Keep) == 0 {
			group[whole].Keep = []string{"the last that lacks nothing"}
		}
		if group[0].Packed != nil {
			keepSubstitutes(group)
		}
	}
}

// keepSubstitutes keeps, for each name that the newest set lacks, the last set that does not lack it. A packed set has the only
// copy of its small namespaces, and the last complete set may be much older. The group must be sorted newest first.
func keepSubstitutes(group []*Fate) {
	wanted := group[0].Missing
	for _, b := range group[1:] {
		if len(wanted) == 0 {
			return
		}
		missing := slices.Sorted(slices.Values(b.Missing))
		stillWanted := slices.DeleteFunc(slices.Clone(wanted), func(name string) bool {
			_, lacks := slices.BinarySearch(missing, name)
			return !lacks
		})
		if len(stillWanted) < len(wanted) && len(b.Keep) == 0 {
			b.Keep = []string{"has what " + group[0].Folder + " lacks"}
		}
		wanted = stillWanted
	}
}

// dropFormerMembers takes backups out of their groups if a set has written them, and a later complete set has no folder of their
// namespace or tenant, usually because it was deleted. They then last only as long as their sets. The rules would keep the
// newest of them forever. Each group must be sorted newest first.
func dropFormerMembers(plan []Fate, groups map[string][]*Fate) {
	complete, written := lastCompleteSets(plan, func(b *Fate) bool { return len(b.Keep) == 0 }), writtenBySets(plan)
	for name, group := range groups {
		newest := &group[0].Found
		if !slices.ContainsFunc(complete.around(newest), func(set *completeSet) bool { return set.lacks(newest) && newest.Time.Before(set.Time) }) {
			continue
		}
		if groups[name] = slices.DeleteFunc(group, func(b *Fate) bool { return b.isMember() || written[b.Folder] }); len(groups[name]) == 0 {
			delete(groups, name)
		}
	}
}

// writtenBySets returns the folders that the sets in a plan have written. Older versions did not mark them.
func writtenBySets(plan []Fate) map[string]bool {
	written := make(map[string]bool)
	for _, set := range plan {
		if set.Err != nil || set.Packed != nil && len(set.Packed.Mark) == 0 { // without a mark, Again is incomplete
			continue
		}
		for _, member := range set.Members { // a fallback can be a manual backup
			name := strings.Replace(nameOf(member), ".", "/", 1)
			if set.Packed != nil && !slices.Contains(set.Packed.Again, name) ||
				set.Packed == nil && !slices.Contains(set.Stale, name) && !timeOf(member).Before(set.Time.Truncate(time.Second)) { // before 0.5.0, there was no Stale
				written[member] = true
			}
		}
	}
	return written
}

// completeSets holds complete sets by their group.
type completeSets map[string]*completeSet

// around returns the sets of a backup's tenant and cluster. Each can be nil.
func (s completeSets) around(b *Found) []*completeSet {
	return []*completeSet{s[b.Tenant+"/"+b.Cluster()], s[clusterName+"/"+b.Cluster()]}
}

// lastCompleteSets returns the last complete set that matches, of each cluster and tenant. The plan must be sorted by folder.
func lastCompleteSets(plan []Fate, matches func(*Fate) bool) completeSets {
	sets, at := make(completeSets), byFolder(plan)
	for i := range slices.Backward(plan) {
		if b := &plan[i]; b.Err == nil && b.isCompleteSet() && nameOf(b.Folder) == folderName(b.Tenant, "") && sets[b.group()] == nil && matches(b) {
			sets[b.group()] = newCompleteSet(&b.Found, chainIn(at, b))
		}
	}
	return sets
}

// keepForArchived keeps the backups that an archived manifest may name: those that could be its base or its members, and were
// not written after it.
func keepForArchived(ctx context.Context, place Place, plan []Fate) error {
	last := make(map[string]*Found)
	for i := range plan {
		if b := &plan[i].Found; errors.Is(b.Err, ErrArchived) {
			written, err := b.writtenAt(ctx, place)
			if err != nil {
				return err
			}
			if name := cmp.Or(nameOf(b.Folder), clusterName); last[name] == nil || written.After(last[name].written) { // a renamed backup can be of any kind
				last[name] = b
			}
		}
	}
	for i := range plan {
		b := &plan[i]
		if b.Err != nil || len(b.Keep) > 0 {
			continue
		}
		for _, archived := range []*Found{last[clusterName], last[b.Tenant], last[nameOf(b.Folder)]} {
			if archived == nil {
				continue
			}
			written, err := b.writtenAt(ctx, place)
			if err != nil {
				return err
			}
			if !written.After(archived.written) {
				b.Keep = []string{"may be needed by " + archived.Folder}
			}
		}
	}
	return nil
}

func byFolder(plan []Fate) map[string]*Fate {
	at := make(map[string]*Fate, len(plan))
	for i := range plan {
		at[plan[i].Folder] = &plan[i]
	}
	return at
}

// chainIn returns a backup and those of its bases that are in a plan.
func chainIn(plan map[string]*Fate, b *Fate) (chain []*Found) {
	for ; b != nil && b.Manifest != nil && len(chain) < chainMax; b = plan[b.Base] {
		chain = append(chain, &b.Found)
	}
	return chain
}

func newestFirst(a, b *Fate) int {
	return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(b.Folder, a.Folder)) // times can be equal
}

// keepNeeded keeps the bases and members of kept backups.
func keepNeeded(plan []Fate) {
	at := byFolder(plan)
	var keep func(folder, why string)
	needed := func(b *Fate) {
		if b.Manifest == nil {
			return
		}
		if b.Base != "" {
			keep(b.Base, "needed by "+b.Folder)
		}
		for _, member := range b.contents() {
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
		if b := &plan[i]; len(b.Keep) > 0 {
			needed(b)
		}
	}
}

// Prune removes the backups that a plan does not keep. Dependents go first, so a failure leaves the rest restorable.
// It spares the backups that other backups have begun to use since the plan was made.
func Prune(ctx context.Context, place Place, plan []Fate, progress func(done, all uint64, what string)) error {
	if !slices.ContainsFunc(plan, func(b Fate) bool { return len(b.Keep) == 0 }) {
		return nil
	}
	plan, err := refreshPlan(ctx, place, plan)
	if err != nil {
		return err
	}
	gone := slices.DeleteFunc(plan, func(b Fate) bool { return len(b.Keep) > 0 })
	at, depth := byFolder(gone), make(map[string]int, len(gone)) // a wrong clock can date a backup before its base
	for folder, b := range at {
		depth[folder] = len(chainIn(at, b))
	}
	rank := func(b Fate) int { // cluster sets, tenant sets, namespaces, then unfinished folders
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
		return cmp.Or(cmp.Compare(depth[b.Folder], depth[a.Folder]), newestFirst(&a, &b))
	})
	for i, b := range gone {
		if err := place.Remove(ctx, b.Folder); err != nil {
			return fmt.Errorf("deleted only %d of %d backups: %w", i, len(gone), err)
		}
		progress(uint64(i+1), uint64(len(gone)), "backups deleted")
	}
	return nil
}
