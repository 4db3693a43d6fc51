package render

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func TestOnlyChangedInstancesAreConvertedAgain(t *testing.T) {
	t.Parallel()
	for _, change := range []flotilla.Instance{
		{Address: "b"},
		{Port: 1},
		{Zone: "z"},
		{Weight: 1},
		{Version: "v"},
		{Doubtful: true},
		{Health: flotilla.HealthWarning},
		{Metadata: map[string]string{"a": "b"}},
	} {
		var values instanceValues
		same := flotilla.Instance{ID: "same", Address: "z"}
		before := values.healthy([]flotilla.Instance{{}, same})
		after := values.healthy([]flotilla.Instance{change, same})
		require.Equal(t, valueOfInstance(&change), after[0])
		require.Equal(t, reflect.ValueOf(before[1]).UnsafePointer(), reflect.ValueOf(after[1]).UnsafePointer())
	}
}
