package spans_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/store/internal/spans"
)

func covers(s *spans.Set, key string) bool {
	span := s.After([]byte(key))
	return span != nil && bytes.Compare(span.Start, []byte(key)) <= 0
}

func between(start, end string) spans.Span { return spans.Span{Start: []byte(start), End: []byte(end)} }

func TestWritingAndDeletingAKeyLeavesAnEmptyKeyRangeInOnePiece(t *testing.T) {
	t.Parallel()
	var s spans.Set
	s.Add(between("a", "z"), 100)
	size := s.Bytes()
	for i := range 1000 {
		key := fmt.Sprint("m", i)
		before := s.Clone()
		s.Written([]byte(key))
		require.False(t, covers(&s, key))
		require.True(t, covers(&before, key))
		require.True(t, s.Deleted([]byte(key), 0))
		require.Equal(t, between("a", "z"), *s.After(nil))
	}
	require.Equal(t, size, s.Bytes())
	require.False(t, s.Deleted([]byte("zz"), 0))
}

func TestWritingManyKeysSplitsAnEmptyKeyRangeIntoFewPieces(t *testing.T) {
	t.Parallel()
	var s spans.Set
	s.Add(between("a", "z"), 160)
	for i := range 10_000 {
		s.Written(fmt.Appendf(nil, "m%05d", i))
	}
	require.Less(t, s.Bytes(), 2000)
}

func TestEmptyKeyRangesAreEvictedFromThePrefixWithTheMostRanges(t *testing.T) {
	t.Parallel()
	var s spans.Set
	s.Add(between("a1", "a2"), 32)
	for i := range 10_000 {
		s.Add(between(fmt.Sprintf("b%05da", i), fmt.Sprintf("b%05dz", i)), 10_000)
		s.Trim(10_000, 1)
		require.LessOrEqual(t, s.Bytes(), 10_000)
	}
	require.True(t, covers(&s, "a1"))
}
