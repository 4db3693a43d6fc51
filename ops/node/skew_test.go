package node

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/clustertime"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func TestClockSkewIsReportedOnce(t *testing.T) {
	t.Parallel()
	var s skews
	known := map[string]*internalv1.NodeRecord{"n2": {}, "n3": {}}
	require.False(t, s.record("n2", 20*time.Millisecond, known))
	require.False(t, s.record("n3", -clustertime.SkewMax, known), "exactly at the limit")
	require.True(t, s.record("n3", -clustertime.SkewMax-time.Millisecond, known))
	require.False(t, s.record("n3", -time.Hour, known), "the skew was already reported")
	require.False(t, s.record("n3", 0, known))
	require.True(t, s.record("n3", time.Second, known), "skew is reported again after it had recovered")

	skew, ok := s.of("n3")
	require.True(t, ok)
	require.Equal(t, time.Second, skew)
	_, ok = s.of("n4")
	require.False(t, ok)
	delete(known, "n3")
	s.record("n2", 0, known)
	_, ok = s.of("n3")
	require.False(t, ok, "removed nodes are forgotten")
}
