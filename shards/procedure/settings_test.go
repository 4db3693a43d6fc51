package procedure_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

type txAtLevel struct {
	procedure.Tx
	level uint32
}

func (t txAtLevel) Level() uint32 { return t.level }

func TestMergeSettingsKeepsWhatAClientDoesNotKnowOrName(t *testing.T) {
	t.Parallel()
	type settings = flotillav1.QueueSettings
	const original = 9 // as if in_flight_max were newer than the first clients
	stored := &settings{MessagesMax: 5, Fifo: true, InFlightMax: 7}
	for _, test := range []struct {
		name        string
		level       uint32
		given, want *settings
		names       []string
	}{
		{"an old client", 13, &settings{MessagesMax: 6}, &settings{MessagesMax: 6, InFlightMax: 7}, nil},
		{"no settings", 13, nil, &settings{InFlightMax: 7}, nil},
		{"a new setting is set", 13, &settings{InFlightMax: 8}, &settings{InFlightMax: 8}, nil},
		{"a new setting is cleared", 13, &settings{MessagesMax: 6}, &settings{MessagesMax: 5, Fifo: true}, []string{"in_flight_max", "even_newer"}},
		{"during an upgrade", 12, &settings{MessagesMax: 6}, &settings{MessagesMax: 6}, []string{"in_flight_max"}},
	} {
		got := procedure.MergeSettings(txAtLevel{level: test.level}, stored, test.given, test.names, original)
		require.True(t, proto.Equal(test.want, got), "%s: %v", test.name, got)
	}
}
