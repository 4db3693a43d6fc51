package backup

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
)

// gapsShown limits the lost namespaces, and the backups that replace missing ones, in a message.
const gapsShown = 20

// checkGaps describes what an incomplete backup lacks. It fails if that is lost, unless the operator accepts the loss.
func checkGaps(env *term.Env, set *backup.Found, gaps []backup.Gap, acceptLoss bool) error {
	for _, name := range set.Missing {
		if strings.HasPrefix(name, backup.ShardGap) {
			since := "an earlier backup"
			if at := set.FailingSince[name]; !at.IsZero() {
				since = describeAge(at, set.Time)
			}
			env.Notef("the backup is incomplete, and lacks %s: its namespaces are restored as of %s", name, since)
		}
	}
	var lost, older []string
	for _, group := range groupGaps(gaps) {
		names := make([]string, len(group))
		for i, gap := range group {
			names[i] = gap.Name
		}
		if gap, list := group[0], strings.Join(firstOf(names), ", "); gap.Lost() {
			lost = append(lost, fmt.Sprintf("%s (%s)", list, gap.Why))
		} else {
			older = append(older, fmt.Sprintf("%s from %s, as of %s", list, gap.Folder, describeAge(gap.Time, set.Time)))
		}
	}
	for _, line := range firstOf(older) {
		env.Notef("the backup is incomplete: restoring %s", line)
	}
	switch list := strings.Join(firstOf(lost), "; "); {
	case len(lost) == 0:
	case acceptLoss:
		env.Notef("warning: the backup is incomplete, and this restore omits %s", list)
	default:
		return fmt.Errorf("nothing was restored, because the backup lacks %s: specify another backup, or add --accept-data-loss to restore the rest", list)
	}
	return nil
}

// groupGaps groups the gaps with the same outcome, oldest first.
func groupGaps(gaps []backup.Gap) (groups [][]backup.Gap) {
	gaps, at := slices.Clone(gaps), make(map[string]int)
	slices.SortStableFunc(gaps, func(a, b backup.Gap) int { return a.Time.Compare(b.Time) })
	for _, gap := range gaps {
		outcome := fmt.Sprint(gap.Folder, gap.Time.Unix(), gap.Why)
		if _, known := at[outcome]; !known {
			at[outcome], groups = len(groups), append(groups, nil)
		}
		groups[at[outcome]] = append(groups[at[outcome]], gap)
	}
	return groups
}

// describeAge describes a time relative to that of the chosen backup.
func describeAge(at, chosen time.Time) string {
	if at.After(chosen) {
		return fmt.Sprintf("%s (%s newer)", at.UTC().Format(time.RFC3339), at.Sub(chosen).Round(time.Second))
	}
	return fmt.Sprintf("%s (%s older)", at.UTC().Format(time.RFC3339), chosen.Sub(at).Round(time.Second))
}

func firstOf(list []string) []string {
	if more := len(list) - gapsShown; more > 0 {
		return append(list[:gapsShown:gapsShown], fmt.Sprintf("and %d more", more))
	}
	return list
}
