package queue_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// requireReason checks the reason that the API reports for err, and returns its metadata.
func requireReason(t *testing.T, err error, want flotillav1.Reason) refusal.Metadata {
	t.Helper()
	got, ok := refusal.Of(err)
	require.True(t, ok, "the error has no reason: %v", err)
	require.Equal(t, want, got.Reason, "%v", err)
	return got.Metadata
}
