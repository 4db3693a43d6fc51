package lock_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A cluster that replaces a lost one issues the same tokens again.
func TestObserverOfAReplacedClusterGetsTheNewLeader(t *testing.T) {
	t.Parallel()
	old, replacement := newNamespace(), newNamespace()
	replacement.Time += 60_000
	must[*flotillav1.CampaignResponse](t, old, &flotillav1.CampaignRequest{Name: "e", Lease: 1, Value: []byte("old")})
	must[*flotillav1.CampaignResponse](t, replacement, &flotillav1.CampaignRequest{Name: "e", Lease: 1, Value: []byte("new")})
	known := must[*flotillav1.LeaderResponse](t, old, &flotillav1.LeaderRequest{Name: "e"}).GetVersion()
	require.True(t, replacement.Ready(t, &flotillav1.LeaderRequest{Name: "e", KnownVersion: &known}))
}
