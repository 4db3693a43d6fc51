package refusal_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

var (
	errPlain = &refusal.Error{Reason: flotillav1.Reason_REASON_DISK_FULL, Code: codes.ResourceExhausted, Message: "it is full"}
	errState = refusal.ByState(refusal.Error{Reason: flotillav1.Reason_REASON_KEY_EXISTS, Message: "it exists", Advice: "read it"})
)

// typedError is a custom error type that leaves the field named What empty, so that the error text comes from its Error method.
type typedError struct{ n int }

func (e *typedError) Error() string { return fmt.Sprintf("%d is too many", e.n) }

func (e *typedError) ClientError() refusal.Error {
	return refusal.Error{Reason: flotillav1.Reason_REASON_TOO_LARGE, Metadata: refusal.Metadata{"n": e.n}}
}

func TestAPIErrorIsExtractedFromAnErrorChain(t *testing.T) {
	t.Parallel()
	_, ok := refusal.Of(errors.New("fault"))
	require.False(t, ok)
	_, ok = refusal.Of(nil)
	require.False(t, ok)

	told, ok := refusal.Of(fmt.Errorf("for the log: %w", &typedError{n: 7}))
	require.True(t, ok)
	require.Equal(t, refusal.Error{
		Reason: flotillav1.Reason_REASON_TOO_LARGE, Message: "7 is too many", Metadata: refusal.Metadata{"n": 7},
	}, told)

	told, ok = refusal.Of(fmt.Errorf("%w: %w", errPlain, errState))
	require.True(t, ok)
	require.Equal(t, *errPlain, told, "the first refusal in the chain is reported")
}

func TestAddingMetadataDoesNotChangeTheOriginalError(t *testing.T) {
	t.Parallel()
	with := errState.With(refusal.Metadata{"key": "a"})
	require.ErrorIs(t, fmt.Errorf("log: %w", with), errState)
	require.NotErrorIs(t, with, refusal.ByState(errState.ClientError()), "errors from different declarations do not match")
	require.NotErrorIs(t, errState, with)
	require.Equal(t, errState.Error(), with.Error())
	require.Equal(t, refusal.Metadata{"key": "a"}, with.ClientError().Metadata)
	require.Nil(t, errState.ClientError().Metadata, "the declared error is not modified")
}
