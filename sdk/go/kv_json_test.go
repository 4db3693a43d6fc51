package flotilla_test

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func TestTypedUpdate(t *testing.T) {
	t.Parallel()
	ctx, kv := t.Context(), namespace("typed-update")
	numbers := flotilla.JSON[int](kv)
	_, err := numbers.Put(ctx, "n", 7, &flotilla.PutOptions{TTL: time.Hour})
	require.NoError(t, err)

	calls := 0
	_, err = numbers.Update(ctx, "n", func(n *int, _ bool) error {
		*n, calls = 8, calls+1
		return flotilla.ErrRevisionMismatch
	}, nil)
	require.ErrorIs(t, err, flotilla.ErrRevisionMismatch)
	require.Equal(t, 1, calls, "the function's own error is not a conflict")
	_, err = flotilla.JSON[string](kv).Update(ctx, "n", func(*string, bool) error { return nil }, nil)
	require.ErrorAs(t, err, new(*json.UnmarshalTypeError))
	value, read, err := numbers.GetWithTTL(ctx, "n")
	require.NoError(t, err)
	require.Equal(t, 7, value)
	require.True(t, read.Expires)

	deleteAndAdd := func(n *int, exists bool) (err error) {
		if *n++; exists {
			_, err = kv.Delete(ctx, "n", nil)
		}
		return err
	}
	_, err = numbers.Update(ctx, "n", deleteAndAdd, nil)
	require.ErrorIs(t, err, flotilla.ErrKeyNotFound, "a key with a TTL is not recreated without it")
	_, err = numbers.Update(ctx, "never", deleteAndAdd, &flotilla.UpdateOptions{IfExists: true})
	require.ErrorIs(t, err, flotilla.ErrKeyNotFound)
	_, err = numbers.Put(ctx, "n", 7, nil)
	require.NoError(t, err)
	value, err = numbers.Update(ctx, "n", deleteAndAdd, nil)
	require.NoError(t, err)
	require.Equal(t, 1, value, "a permanent key that is deleted during an update starts from zero")
}

func TestTypedValuesReadBackEqualOrAreRejected(t *testing.T) {
	t.Parallel()
	type inner struct{ Any any }
	type value struct {
		inner
		Text string
		List []any
	}
	ctx, kv := t.Context(), namespace("typed-equal")
	values := flotilla.JSON[value](kv)
	want := value{inner{1.5}, "<a&b> \ufffd", []any{json.Number("9007199254740993"), 1e20, nil, map[string]any{"a": 2.0}}}
	_, err := values.Put(ctx, "v", want, nil)
	require.NoError(t, err)
	got, read, err := values.Get(ctx, "v", nil)
	require.NoError(t, err)
	require.Equal(t, want, got)
	require.Contains(t, string(read.Value), "<a&b>")

	_, err = values.Put(ctx, "v", value{Text: "\xff"}, nil)
	require.ErrorContains(t, err, "UTF-8")
	_, err = values.Put(ctx, "v", value{List: []any{map[string]any{"\xff": 1.0}}}, nil)
	require.ErrorContains(t, err, "UTF-8")
	_, err = values.Update(ctx, "v", func(v *value, _ bool) error { v.Text = "\xff"; return nil }, nil)
	require.ErrorContains(t, err, "UTF-8")
	_, err = flotilla.JSON[struct{ Err error }](kv).Put(ctx, "v", struct{ Err error }{flotilla.ErrClosed}, nil)
	require.ErrorContains(t, err, "read back")
}

// A tagSet is encoded as an array in random order.
type tagSet map[string]bool

func setOf(tags []string) tagSet {
	set := tagSet{}
	for _, tag := range tags {
		set[tag] = true
	}
	return set
}

func (s *tagSet) MarshalJSON() ([]byte, error) { return json.Marshal(slices.Collect(maps.Keys(*s))) }

func (s *tagSet) UnmarshalJSON(text []byte) error {
	var tags []string
	err := json.Unmarshal(text, &tags)
	*s = setOf(tags)
	return err
}

func TestTypedValuesCanBeSets(t *testing.T) {
	t.Parallel()
	ctx, kv := t.Context(), namespace("typed-set")
	sets, want := flotilla.JSON[tagSet](kv), setOf(strings.Split("abcdefghijklmnopqrstuvwxyz", ""))
	_, err := sets.Put(ctx, "s", want, nil)
	require.NoError(t, err)
	_, err = kv.Put(ctx, "s", []byte(`["\u0061","\u0062","\u0063","d","e","f","g","h","i","j","k","l"]`), nil)
	require.NoError(t, err)
	_, err = sets.Update(ctx, "s", func(s *tagSet, _ bool) error { *s = setOf([]string{"a", "e", "k"}); return nil }, nil)
	require.NoError(t, err)
	got, _, err := sets.Get(ctx, "s", nil)
	require.NoError(t, err)
	require.Equal(t, setOf([]string{"a", "e", "k"}), got)
}

type maskedText string

func (maskedText) MarshalText() ([]byte, error) { return []byte("***"), nil }

func TestTypedValuesDoNotStoreTheMaskOfASecret(t *testing.T) {
	t.Parallel()
	type account struct {
		Uses   int
		Tokens map[string][]maskedText
	}
	ctx, kv := t.Context(), namespace("typed-secret")
	accounts := flotilla.JSON[account](kv)
	_, err := accounts.Put(ctx, "a", account{Tokens: map[string][]maskedText{"api": {"s3cr3t"}}}, nil)
	require.ErrorContains(t, err, "maskedText would be read back as a different value")
	require.NotContains(t, err.Error(), "s3cr3t")

	_, err = kv.Put(ctx, "a", []byte(`{"Uses":0,"Tokens":{"api":["old"]}}`), nil)
	require.NoError(t, err)
	_, err = accounts.Update(ctx, "a", func(a *account, _ bool) error { a.Tokens["api"][0] = "new"; return nil }, nil)
	require.ErrorContains(t, err, "different value")
	_, err = accounts.Update(ctx, "a", func(a *account, _ bool) error { a.Uses++; return nil }, nil)
	require.NoError(t, err)
	read, err := kv.Get(ctx, "a", nil)
	require.NoError(t, err)
	require.JSONEq(t, `{"Uses":1,"Tokens":{"api":["old"]}}`, string(read.Value))
}

func TestTypedUpdateKeepsTheCaseOfStoredNames(t *testing.T) {
	t.Parallel()
	type cart struct{ Items, Tags []string }
	ctx, kv := t.Context(), namespace("typed-case")
	_, err := kv.Put(ctx, "c", []byte(`{"items": ["tea"], "coupon": 1.10}`), nil)
	require.NoError(t, err)
	_, err = flotilla.JSON[cart](kv).Update(ctx, "c", func(c *cart, _ bool) error { c.Items = append(c.Items, "milk"); return nil }, nil)
	require.NoError(t, err)
	read, err := kv.Get(ctx, "c", nil)
	require.NoError(t, err)
	require.Equal(t, `{"items":["tea","milk"],"coupon":1.10}`, string(read.Value)) //nolint:testifylint // the exact text is the point
}

func TestTypedUpdateGivesUpAfterRepeatedConflicts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, client := startInProcess(t, func(op *flotillav1.Operation) *flotillav1.OperationResult {
			if op.GetPut() != nil {
				return refusal(connect.CodeFailedPrecondition, flotillav1.Reason_REASON_KEY_EXISTS, nil)
			}
			if op.GetCall() != nil {
				call, _ := anypb.New(&flotillav1.GetWithTTLResponse{})
				return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Call{Call: call}}
			}
			return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Get{Get: &flotillav1.GetResponse{}}}
		})
		_, err := flotilla.JSON[int](client.Namespace("default").KV).Update(t.Context(), "n", func(*int, bool) error { return nil }, nil)
		require.ErrorIs(t, err, flotilla.ErrKeyExists)
		require.Greater(t, len(s.operations()), 10)
	})
}
