package releases

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A comparison says how responses may differ from the release's. Its patterns match the ends of paths such as
// "QueueService/GetQueue.queue.settings.fifo", in which lists add nothing.
type comparison struct {
	// lacks lists the content whose reads are skipped.
	lacks []content
	// differs matches the fields that may have any value.
	differs *regexp.Regexp
}

func paths(patterns ...string) *regexp.Regexp {
	return regexp.MustCompile(`(` + strings.Join(patterns, "|") + `)$`)
}

// volatile lists the fields that depend on the time, on the node's addresses, or on the reads themselves.
var volatile = []string{
	`\.lastUseTime`, `GetUsage\.(hours|total\.storedByteSeconds)`, `GetPlacement\.(nodes|shards)`, `GetSSOProvider\.redirectUri`, `GetTrigger\.trigger\.lag`,
}

// invalidated lists the fields that change when data continues from an older state, which invalidates fencing tokens and receipts.
var invalidated = []string{
	`(Get|GetWithTTL|GetLease|Range)\.(revision|readRevision)`, `ListLocks\.locks\.(holders\.lease|waiterCount|waiters)`, `ListWorkGroups\.groups\.workers`,
	`GetTrigger\.trigger\.lagRevisions`,
}

// countdowns matches the durations that count down, or that start again after a restore.
var countdowns = paths(`\.remainingTtl`, `\.resetAfter`)

// added lists the fields of responses by the feature level that introduced them. The archives of earlier releases lack them.
var added = map[uint32]*regexp.Regexp{
	8:  paths(`limits\.historySeconds`, `tenant\.number`),
	9:  paths(`GetQueue\.version`),
	10: paths(`limits\.(pushConcurrencyMax|pushesPerSecond)`, `tenant\.limitsVersion`, `ListIssuers\.versions`, `ListOrigins\.version`),
	12: paths(`limits\.triggersMax`),
	13: paths(`trigger\.backlogBytesMax`, `limits\.total(StoredBytes|HistoryBytes|Leases)Max`, `GetConfig\.rolloutSeed`),
}

var (
	unchanged = comparison{differs: paths(volatile...)}
	copied    = comparison{lacks: []content{claims, requestIDs}, differs: paths(slices.Concat(volatile, invalidated)...)}
)

// restored returns the comparison for a restored backup. See "Restore a namespace" in docs/operate/restore.md.
func restored(hasRecords, hasSecrets bool) comparison {
	lacks := []content{claims, requestIDs, tokenKeys, deletedTenants, placement}
	differs := slices.Concat(volatile, invalidated, []string{`(tenant|namespaces)\.createTime`, `namespaces\.asleep`})
	if !hasRecords {
		lacks, differs = append(lacks, records), append(differs, `tenant\.number`)
	}
	if !hasSecrets {
		lacks, differs = append(lacks, secrets), append(differs, `GetSSOProvider\.needsClientSecret`)
	}
	return comparison{lacks, paths(differs...)}
}

// compare repeats the reads, and reports all differences from the release's responses.
func (a *archive) compare(t *testing.T, n node, reads []exchange, c comparison) {
	t.Helper()
	require.NotEmpty(t, reads)
	var differences []string
	for _, want := range reads {
		if slices.Contains(c.lacks, want.Needs) {
			continue
		}
		got := n.send(t, want)
		var found []string
		if got.Status != want.Status {
			found = []string{fmt.Sprintf("%s: status %d, was %d: %s", want.Procedure, got.Status, want.Status, got.Response)}
		} else if got.Status == http.StatusOK { // the wording of errors may change
			found = a.differences(c, want.Procedure, decode(t, want.Response), decode(t, got.Response))
		}
		for _, difference := range found {
			differences = append(differences, fmt.Sprintf("%s, for the request %s", difference, strings.Join(strings.Fields(string(want.Request)), " ")))
		}
	}
	if len(differences) > 0 {
		require.FailNow(t, "the data of the release has changed", strings.Join(differences, "\n"))
	}
}

func decode(t *testing.T, text []byte) (value any) {
	t.Helper()
	require.NoError(t, json.Unmarshal(text, &value))
	return value
}

func (a *archive) differences(c comparison, path string, want, got any) (found []string) {
	wantFields, wantsObject := want.(map[string]any)
	gotFields, gotObject := got.(map[string]any)
	wantItems, _ := want.([]any)
	gotItems, _ := got.([]any)
	switch {
	case reflect.DeepEqual(want, got), c.differs.MatchString(path), want == nil && a.predates(path):
	case countdowns.MatchString(path) && isClose(want, got):
	case a.mayGrow(path) && len(wantItems) > 0 && containsAll(gotItems, wantItems):
	case wantsObject && gotObject:
		names := slices.Concat(slices.Collect(maps.Keys(wantFields)), slices.Collect(maps.Keys(gotFields)))
		for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
			found = append(found, a.differences(c, path+"."+name, wantFields[name], gotFields[name])...)
		}
	case len(wantItems) > 0 && len(wantItems) == len(gotItems):
		for i := range wantItems {
			found = append(found, a.differences(c, path, wantItems[i], gotItems[i])...)
		}
	default:
		found = []string{fmt.Sprintf("%s: %.300s, was %.300s", path, must(json.Marshal(got)), must(json.Marshal(want)))}
	}
	return found
}

// predates reports whether a field was added after the archive's release.
func (a *archive) predates(path string) bool {
	for level, fields := range added {
		if a.Level < level && fields.MatchString(path) {
			return true
		}
	}
	return false
}

// mayGrow reports whether a list may have gained items. Keys with full access have gained the actions that the first release lacked.
func (a *archive) mayGrow(path string) bool {
	return strings.HasSuffix(path, "ListAudit.entries") || a.Level < 8 && strings.HasSuffix(path, "apiKeys.permissions.actions")
}

func containsAll(list, items []any) bool {
	return !slices.ContainsFunc(items, func(item any) bool {
		return !slices.ContainsFunc(list, func(other any) bool { return reflect.DeepEqual(item, other) })
	})
}

// isClose reports whether two durations differ by no more than the recording and a test take.
func isClose(want, got any) bool {
	before, err := time.ParseDuration(fmt.Sprint(want))
	after, otherErr := time.ParseDuration(fmt.Sprint(got))
	return err == nil && otherErr == nil && (before-after).Abs() < 10*time.Minute
}
