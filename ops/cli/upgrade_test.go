package cli

import (
	"context"
	"errors"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// upgradingCluster reports a fixed status, and records the feature level at which its upgrade is finalized.
type upgradingCluster struct {
	adminv1connect.UnimplementedAdminServiceHandler
	err       error
	status    *adminv1.UpgradeStatus
	finalized uint32
}

func (c *upgradingCluster) GetUpgrade(context.Context, *adminv1.GetUpgradeRequest) (*adminv1.GetUpgradeResponse, error) {
	return &adminv1.GetUpgradeResponse{Status: c.status}, c.err
}

func (c *upgradingCluster) FinalizeUpgrade(_ context.Context, r *adminv1.FinalizeUpgradeRequest) (*adminv1.FinalizeUpgradeResponse, error) {
	c.finalized = r.GetTargetLevel()
	return &adminv1.FinalizeUpgradeResponse{Changed: true}, nil
}

func halfUpgraded() *adminv1.UpgradeStatus {
	return &adminv1.UpgradeStatus{
		Level: 4, TargetLevel: 5, CanGoBack: true, BlockingNodes: []string{"n2"},
		Hold:  &adminv1.UpgradeHold{Since: timestamppb.New(time.Unix(0, 0)), By: "operator:ann", Reason: "until Friday"},
		Nodes: []*adminv1.UpgradeNode{{Name: "n1", Version: "v2", Level: 5}, {Name: "n2", Version: "v1", Level: 4, Dead: true}},
	}
}

func TestPrintUpgrade(t *testing.T) {
	t.Parallel()
	out := adminOutput(t, "upgrade status", &adminv1.GetUpgradeResponse{Status: halfUpgraded()})
	require.Equal(t, `Feature level:  4
Hold:           since 1970-01-01T00:00:00Z by operator:ann (until Friday)
Upgrade:        to level 5, cannot be finalized until these nodes are upgraded: n2
Rollback:       possible, to a version that supports feature level 4

NODE  STATE  VERSION  LEVEL
n1    alive  v2       5
n2    dead   v1       4
`, out)
}

func TestUpgradeStatusSuggestsAHoldOnlyFromTheServingLevel(t *testing.T) {
	t.Parallel()
	for level, want := range map[uint32]string{11: "cannot be held", 12: "`flotilla upgrade hold` keeps it possible"} {
		status := &adminv1.UpgradeStatus{Level: level, TargetLevel: 13, CanGoBack: true, BlockingNodes: []string{"n2"}}
		require.Contains(t, adminOutput(t, "upgrade status", &adminv1.GetUpgradeResponse{Status: status}), want)
	}
}

func TestFinalizeChecksNodeVersionsAndWarnsThatItIsIrreversible(t *testing.T) {
	t.Parallel()
	cluster := &upgradingCluster{status: halfUpgraded()}
	code, _, stderr := runAdmin(t, cluster, "upgrade finalize --yes")
	require.Equal(t, exit.Failed, code)
	require.Contains(t, stderr, "not supported by the version on n2")
	require.Zero(t, cluster.finalized)

	cluster.status.BlockingNodes = nil
	code, done, stderr := runAdmin(t, cluster, "upgrade finalize")
	require.Zero(t, code, stderr)
	require.Contains(t, stderr, "cannot be undone")
	require.Contains(t, done, "feature level 5")
	require.EqualValues(t, 5, cluster.finalized)
}

func TestUpgradeStatusGivesAHintIfTheNodeIsTooOld(t *testing.T) {
	t.Parallel()
	code, _, stderr := runAdmin(t, adminv1connect.UnimplementedAdminServiceHandler{}, "upgrade status")
	require.Equal(t, exit.Failed, code)
	require.Contains(t, stderr, "0.5.0 or later")
	code, _, stderr = runAdmin(t, &upgradingCluster{err: connect.NewError(connect.CodePermissionDenied, errors.New("denied"))}, "upgrade status")
	require.Equal(t, exit.NotAllowed, code)
	require.Equal(t, "flotilla: denied\n", stderr)
}
