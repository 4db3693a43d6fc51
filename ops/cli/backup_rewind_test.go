package cli

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// clusterAtLevel only reports its feature level.
type clusterAtLevel struct {
	adminv1connect.UnimplementedAdminServiceHandler
	level uint32
}

func (c clusterAtLevel) GetUpgrade(context.Context, *adminv1.GetUpgradeRequest) (*adminv1.GetUpgradeResponse, error) {
	return &adminv1.GetUpgradeResponse{Status: &adminv1.UpgradeStatus{Level: c.level}}, nil
}

func TestRewindWarnsOnOlderClusters(t *testing.T) {
	t.Parallel()
	require.True(t, revivesStaleTokens(t.Context(), adminv1connect.UnimplementedAdminServiceHandler{}), "release 0.2.0")
	require.True(t, revivesStaleTokens(t.Context(), clusterAtLevel{level: 9}), "a held upgrade")
	require.False(t, revivesStaleTokens(t.Context(), clusterAtLevel{level: 10}))
}
