package verify

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// The checkers must detect every kind of violation for services, configuration documents and work groups.
func TestServiceViolationsAreDetected(t *testing.T) {
	t.Parallel()
	for want, check := range map[string]func() error{
		"<nil>":                                    (&discoveryHistory{looks: []discoveryLook{{1, 2, 2}}, states: [][]discoveryState{{{1}, {0}, {2}}, {{2}}}}).check,
		"at change 1 after change 2":               (&discoveryHistory{looks: []discoveryLook{{1, 1, 2}}}).check,
		"at change 0 after change 2":               (&discoveryHistory{looks: []discoveryLook{{1, 0, 2}}}).check,
		"saw instance 0 at change 1":               (&discoveryHistory{states: [][]discoveryState{{{2}, {0}, {1}}}}).check,
		"version 7 was published twice":            (&publishHistory{twice: 7}).check,
		`was published as a, but is stored as "b"`: (&publishHistory{acknowledged: map[uint64]string{1: "a"}, kept: map[uint64]string{1: "b"}}).check,
		`was published as a, but is stored as ""`:  (&publishHistory{acknowledged: map[uint64]string{1: "a"}}).check,
		"version 2 was published as a":             (&publishHistory{acknowledged: map[uint64]string{1: "a", 2: "a", 1001: "b"}, kept: map[uint64]string{1001: "b"}}).check,
		`saw "1 a" together with "2 b"`:            (&publishHistory{seen: [][][2]string{{{"1 a", "2 b"}}}}).check,
		"saw version 1 after 2":                    (&publishHistory{seen: [][][2]string{{{"", ""}, {"2 b", "2 b"}, {"1 a", "1 a"}}}}).check,
		"1 partitions remain without an owner":     (&shareHistory{left: 1}).check,
		"had two owners at once, 1 and 2":          (&shareHistory{shifts: []shift{{0, 2, 5, 9}, {0, 1, 1, 6}}}).check,
		"had two owners at once, 2 and 1":          (&shareHistory{shifts: []shift{{0, 2, 1, 2}, {0, 1, 3, 4}}}).check,
		"former owner 1 wrote":                     (&shareHistory{writes: []fencedWrite{{0, 1, 9}, {0, 2, 8}}}).check,
	} {
		require.Contains(t, fmt.Sprint(check()), want)
	}
	require.NoError(t, (&publishHistory{acknowledged: map[uint64]string{1: "a", 1001: "b"}, kept: map[uint64]string{1001: "b"}}).check(), "old versions may be dropped")
}

// A service instance that is absent counts as expired only if the watcher has seen it before.
func TestInstanceCountsAsExpiredOnlyIfItWasSeenBefore(t *testing.T) {
	t.Parallel()
	dying := discoveryState{dyingInstance: 1}
	h := discoveryHistory{states: [][]discoveryState{nil, {{1}, {0}}, {{}, dying}, {dying, {}}}}
	unseen, listed := h.awaitingExpiry()
	require.Equal(t, 2, unseen)
	require.Equal(t, 1, listed)
}
