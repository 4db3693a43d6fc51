package flotilla_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A negative setting is rejected instead of removing a limit.
func TestNegativeSettingsAreRejected(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("negative-settings")
	q := ns.Queue("q")
	require.NoError(t, q.Set(t.Context(), flotilla.QueueSettings{MessagesMax: 7}))
	for field, wrong := range map[string]flotilla.QueueSettings{
		"messages_max": {MessagesMax: -1}, "deliveries_max": {DeliveriesMax: -1},
		"in_flight_max": {InFlightMax: -1}, "group_in_flight_max": {GroupInFlightMax: -1},
		"deliveries_per_second": {DeliveriesPerSecond: -1}, "group_deliveries_per_second": {GroupDeliveriesPerSecond: -1},
		"visibility": {Visibility: -time.Second}, "retention": {Retention: -time.Second},
		"delay": {Delay: -time.Second}, "dedup_window": {DedupWindow: -time.Second},
	} {
		err := q.Set(t.Context(), wrong)
		require.ErrorIs(t, err, flotilla.ErrInvalid, field)
		require.ErrorContains(t, err, field)
	}
	info, err := q.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, 7, info.Settings.MessagesMax)
	require.ErrorIs(t, ns.Registry.Set(t.Context(), "web", flotilla.ServiceSettings{KeepPercent: -1}), flotilla.ErrInvalid)
	require.ErrorIs(t, ns.WorkGroups.Set(t.Context(), "g", flotilla.WorkGroupSettings{Partitions: -1}), flotilla.ErrInvalid)
}
