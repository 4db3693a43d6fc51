package verify

import (
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// This test proves that the checker can fail. Each invalid history contains exactly one mistake that a faulty node might make.
func TestKeysCheckerRejectsInvalidHistories(t *testing.T) {
	t.Parallel()
	at := func(value int, count, revision uint64) (found [KeysPerGroup]Version) {
		found[0] = Version{Value: value, Count: count, Revision: revision}
		return found
	}
	type call struct {
		in  Input
		out Output
	}
	put1 := call{Input{Kind: Put, Value: 1}, Output{Revision: 2}}
	put2 := call{Input{Kind: Put, Value: 2}, Output{Revision: 3}}
	lost2 := call{Input{Kind: Put, Value: 2}, Output{Unknown: true}}
	lostRemove := call{Input{Kind: Remove}, Output{Unknown: true}}
	lostReplace := call{Input{Kind: Replace, Value: 2, Expected: 2}, Output{Unknown: true}}
	// These are the watch events (the "journal") for writes of unknown outcome that did take effect.
	wrote2, deleted := []*flotilla.Event{change("2", 7)}, []*flotilla.Event{change("", 7)}
	removed := call{Input{Kind: Remove}, Output{Count: 1, Revision: 4}}
	both := call{Input{Kind: PutBoth, Value: 3, Key: 0, Other: 1}, Output{Revision: 2}}
	replaced := call{Input{Kind: Replace, Value: 5, Expected: 2}, Output{Done: true, Revision: 3}}

	tests := map[string]struct {
		calls   []call // the calls, which run one after another
		journal []*flotilla.Event
		want    bool
	}{
		"a write is read":          {[]call{put1, put2, {Input{Kind: Get}, Output{Found: at(2, 2, 3)}}}, nil, true},
		"a stale read":             {[]call{put1, put2, {Input{Kind: Get}, Output{Found: at(1, 1, 2)}}}, nil, false},
		"a lost write":             {[]call{put1, {Input{Kind: Get}, Output{}}}, nil, false},
		"a write that nobody made": {[]call{put1, {Input{Kind: Get}, Output{Found: at(9, 1, 2)}}}, nil, false},
		"a write applied twice":    {[]call{put1, {Input{Kind: Get}, Output{Found: at(1, 2, 3)}}}, nil, false},
		"another revision than was told": {
			[]call{put1, {Input{Kind: Get}, Output{Found: at(1, 1, 3)}}}, nil, false,
		},
		"a key comes back": {[]call{put1, put2, removed, {Input{Kind: Get}, Output{Found: at(2, 2, 3)}}}, nil, false},
		"a deletion finds nothing": {
			[]call{put1, {Input{Kind: Remove}, Output{Count: 0, Revision: 2}}}, nil, false,
		},
		"a key is created anew": {
			[]call{put1, put2, removed, put1, {Input{Kind: Get}, Output{Found: at(1, 1, 2)}}}, nil, true,
		},
		"half of a transaction": {[]call{both, {Input{Kind: Count}, Output{Count: 1}}}, nil, false},
		"a whole transaction":   {[]call{both, {Input{Kind: Count}, Output{Count: 2}}}, nil, true},
		"two replace the same version": {
			[]call{put1, replaced, {Input{Kind: Replace, Value: 6, Expected: 2}, Output{Done: true, Revision: 4}}}, nil, false,
		},
		"the second to replace is refused": {
			[]call{put1, replaced, {Input{Kind: Replace, Value: 6, Expected: 2}, Output{}}}, nil, true,
		},
		"a replacement is refused for nothing": {
			[]call{put1, {Input{Kind: Replace, Value: 6, Expected: 2}, Output{}}}, nil, false,
		},
		"a refused swap reads what was before": {
			[]call{put1, put2, {Input{Kind: Swap, Value: 6, Expected: 2}, Output{Found: at(1, 1, 2)}}}, nil, false,
		},
		"an unknown write happened": {
			[]call{put1, lost2, {Input{Kind: Get}, Output{Found: at(2, 2, 7)}}}, wrote2, true,
		},
		"an unknown write did not happen": {
			[]call{put1, lost2, {Input{Kind: Get}, Output{Found: at(1, 1, 2)}}}, nil, true,
		},
		"an unknown write happened later": {
			[]call{put1, lost2, {Input{Kind: Get}, Output{Found: at(1, 1, 2)}}, {Input{Kind: Get}, Output{Found: at(2, 2, 7)}}}, wrote2, true,
		},
		"an unknown write is undone": {
			[]call{put1, lost2, {Input{Kind: Get}, Output{Found: at(2, 2, 7)}}, {Input{Kind: Get}, Output{Found: at(1, 1, 2)}}}, wrote2, false,
		},
		"an unknown write is not in the journal": {
			[]call{put1, lost2, {Input{Kind: Get}, Output{Found: at(2, 2, 7)}}}, nil, false,
		},
		"an unknown write happened with another revision": {
			[]call{put1, lost2, {Input{Kind: Get}, Output{Found: at(2, 2, 8)}}}, wrote2, false,
		},
		"an unknown write happened before its call": {
			[]call{put1, {Input{Kind: Get}, Output{Found: at(2, 2, 7)}}, lost2}, wrote2, false,
		},
		"an unknown deletion happened": {
			[]call{put1, lostRemove, {Input{Kind: Get}, Output{}}}, deleted, true,
		},
		"the second of two unknown deletions happened": {
			[]call{lostRemove, put1, lostRemove, {Input{Kind: Get}, Output{}}}, deleted, true,
		},
		"an unknown deletion beside a known one": {
			[]call{put1, removed, put1, lostRemove, {Input{Kind: Get}, Output{}}}, []*flotilla.Event{change("", 4), change("", 7)}, true,
		},
		"an unknown deletion before one that finds nothing": {
			[]call{put1, lostRemove, {Input{Kind: Remove}, Output{Revision: 7}}, {Input{Kind: Get}, Output{}}}, deleted, true,
		},
		"an unknown deletion is not seen": {
			[]call{put1, lostRemove, {Input{Kind: Get}, Output{}}, {Input{Kind: Get}, Output{Found: at(1, 1, 2)}}}, deleted, false,
		},
		"an unknown replacement happened": {
			[]call{put1, lostReplace, {Input{Kind: Get}, Output{Found: at(2, 2, 7)}}}, wrote2, true,
		},
		"an unknown replacement happened against its condition": {
			[]call{put1, {Input{Kind: Put, Value: 3}, Output{Revision: 3}}, lostReplace, {Input{Kind: Get}, Output{Found: at(2, 3, 7)}}}, wrote2, false,
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var history []porcupine.Operation
			for i, c := range tt.calls {
				op := porcupine.Operation{ClientId: i, Input: c.in, Output: c.out, Call: int64(2 * i), Return: int64(2*i + 1)}
				if c.out.Unknown {
					op.Return = Never
				}
				history = append(history, op)
			}
			history, err := settle(history, tt.journal)
			require.NoError(t, err)
			require.Equal(t, tt.want, porcupine.CheckOperations(KeysModel(), history))
		})
	}
}

// change returns an event for the first key of the first group. An empty value makes it a deletion.
func change(value string, revision uint64) *flotilla.Event {
	return &flotilla.Event{Deleted: value == "", KV: &flotilla.KeyValue{Key: KeyName(0, 0), Value: []byte(value), ModRevision: revision}}
}

func TestDuplicateWriteIsDetected(t *testing.T) {
	t.Parallel()
	lost := []porcupine.Operation{{Input: Input{Kind: Put, Value: 2}, Output: Output{Unknown: true}, Return: Never}}
	_, err := settle(lost, []*flotilla.Event{change("2", 3), change("2", 5)})
	require.ErrorContains(t, err, "twice")
}

func TestRejectedWriteThatWasAppliedIsDetected(t *testing.T) {
	t.Parallel()
	read := []porcupine.Operation{{Input: Input{Kind: Get}, Output: Output{}}}
	for _, e := range []*flotilla.Event{change("2", 3), change("", 3)} {
		_, err := settle(read, []*flotilla.Event{e})
		require.ErrorContains(t, err, "contradicts the response")
	}
}
