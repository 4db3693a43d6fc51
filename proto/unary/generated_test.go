package unary_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

//nolint:paralleltest // it counts the allocations of the whole process
func TestGeneratedClientIsSetUpOnFirstUse(t *testing.T) {
	require.Less(t, testing.AllocsPerRun(1, func() { flotillav1connect.NewKVServiceClient(http.DefaultClient, "http://127.0.0.1") }), 10.0)
}
