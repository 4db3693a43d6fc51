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
	errPlain = &refusal.Error{Reason: flotillav1.Reason_REASON_DISK_FULL, Code: codes.ResourceExhausted, What: "it is full"}
	errState = refusal.ByState(refusal.Error{Reason: flotillav1.Reason_REASON_KEY_EXISTS, What: "it exists", Advice: "read it"})
)

// typedError is a custom error type that leaves the field named What empty, so that the error text comes from its Error method.
type typedError struct{ n int }

func (e *typedError) Error() string { return fmt.Sprintf("%d is too many", e.n) }

func (e *typedError) Told() refusal.Error {
	return refusal.Error{Reason: flotillav1.Reason_REASON_TOO_LARGE, Facts: refusal.Facts{"n": e.n}}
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
		Reason: flotillav1.Reason_REASON_TOO_LARGE, What: "7 is too many", Facts: refusal.Facts{"n": 7},
	}, told)

	told, ok = refusal.Of(fmt.Errorf("%w: %w", errPlain, errState))
	require.True(t, ok)
	require.Equal(t, *errPlain, told, "the first refusal in the chain is reported")
}

func TestAddingMetadataDoesNotChangeTheOriginalError(t *testing.T) {
	t.Parallel()
	with := errState.With(refusal.Facts{"key": "a"})
	require.ErrorIs(t, fmt.Errorf("log: %w", with), errState)
	require.NotErrorIs(t, with, refusal.ByState(errState.Told()), "errors from different declarations do not match")
	require.NotErrorIs(t, errState, with)
	require.Equal(t, errState.Error(), with.Error())
	require.Equal(t, refusal.Facts{"key": "a"}, with.Told().Facts)
	require.Nil(t, errState.Told().Facts, "the declared error is not modified")
}
