package flotilla

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestRequestIDsOfEachSecondFormAGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ids, seen, groups := newRequestIDs(), map[string]bool{}, map[string]int{}
		for range 3 {
			for range 100 {
				id := ids.next()
				seen[id] = true
				if parts := strings.Split(id, "~"); parts[0] == "sdk" {
					groups[parts[1]]++
				}
			}
			<-time.After(time.Second)
		}
		require.Len(t, seen, 300)
		require.Len(t, groups, 3)
		for _, count := range groups {
			require.Equal(t, 100-plainIDsPerSecond, count)
		}
	})
}

func TestForgottenRequestIDIsNotRetried(t *testing.T) {
	t.Parallel()
	attempts := 0
	err := new(Client).retry(t.Context(), time.Now().Add(time.Minute), false, func(context.Context) error {
		attempts++
		return &Error{Reason: flotillav1.Reason_REASON_OUTCOME_UNKNOWN, Metadata: map[string]string{"forgotten": "true"}, unknown: true}
	})
	require.True(t, OutcomeUnknown(err))
	require.Equal(t, 1, attempts)
}
