package admin

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Limits above the platform's maximums are rejected.
func TestLimitsAboveThePlatformMaximumAreRejected(t *testing.T) {
	t.Parallel()
	require.NoError(t, checkLimits(nil))
	require.NoError(t, checkLimits(&flotillav1.Limits{
		KeyBytesMax: 4 << 10, ValueBytesMax: 4 << 20, RequestBytesMax: 4 << 20, TxnOperationsMax: 1024, KeysMax: 1 << 62,
	}))
	for want, own := range map[string]*flotillav1.Limits{
		"limits.key_bytes_max: must be at most 4096":        {KeyBytesMax: 4<<10 + 1},
		"limits.value_bytes_max: must be at most 4194304":   {ValueBytesMax: 4<<20 + 1},
		"limits.request_bytes_max: must be at most 4194304": {RequestBytesMax: 4<<20 + 1},
		"limits.txn_operations_max: must be at most 1024":   {TxnOperationsMax: 1025},
		"limits.history_seconds: must be at most 2592000":   {HistorySeconds: 30*24*60*60 + 1},
		"limits.request_bytes_max: must be at least 16384":  {RequestBytesMax: 1},
		"limits.history_seconds: must be at least 3600":     {HistorySeconds: 3599},
	} {
		require.EqualError(t, checkLimits(own), want)
	}
}

// TestInvalidAuditActorIsRejected checks that an invalid actor for the audit log is rejected, and that the error lists the valid choices.
func TestInvalidAuditActorIsRejected(t *testing.T) {
	t.Parallel()
	for _, actor := range []string{"", "operator:eve", "key:acme/kvu2hbl4ykk5xtsq", "issuer:acme/ci", "node:n1", "flotilla"} {
		require.NoError(t, checkActor(actor), actor)
	}
	for _, actor := range []string{"foo", "eve", "operator", "Operator:eve", "flotilla:n1"} {
		require.EqualError(t, checkActor(actor),
			"actor: must start with one of operator:, key:, issuer:, user:, node:, or be flotilla, an email address or an IP address", actor)
	}
	require.ErrorContains(t, checkActor("operator:"+strings.Repeat("x", 256)), "at most 256 bytes")
}
