package cli

import (
	"context"
	"errors"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// numbered is a fake cluster that records the requests that it receives. Each node's ID is the same as its name.
type numbered struct {
	adminv1connect.UnimplementedAdminServiceHandler
	nodes   []*adminv1.PlacementNode
	refuses string
	asked   []string
}

func (c *numbered) ask(what string) error {
	if c.asked = append(c.asked, what); what == c.refuses {
		return connect.NewError(connect.CodeFailedPrecondition, errors.New("not now"))
	}
	return nil
}

func (c *numbered) GetPlacement(context.Context, *adminv1.GetPlacementRequest) (*adminv1.GetPlacementResponse, error) {
	return &adminv1.GetPlacementResponse{Nodes: c.nodes}, nil
}

func (c *numbered) DrainNode(_ context.Context, r *adminv1.DrainNodeRequest) (*adminv1.DrainNodeResponse, error) {
	return &adminv1.DrainNodeResponse{}, c.ask("drain " + r.GetNode())
}

func (c *numbered) UndrainNode(_ context.Context, r *adminv1.UndrainNodeRequest) (*adminv1.UndrainNodeResponse, error) {
	return &adminv1.UndrainNodeResponse{}, c.ask("undrain " + r.GetNode())
}

func (c *numbered) RemoveNode(_ context.Context, r *adminv1.RemoveNodeRequest) (*adminv1.RemoveNodeResponse, error) {
	return &adminv1.RemoveNodeResponse{}, c.ask("remove " + r.GetNode())
}

func TestScalingStep(t *testing.T) {
	t.Parallel()
	node := func(name string, replicas uint32, drain *adminv1.NodeDrain) *adminv1.PlacementNode {
		return &adminv1.PlacementNode{Id: name, Name: name, Hosts: true, Replicas: replicas, Drain: drain}
	}
	type nodes = []*adminv1.PlacementNode
	drained, first := &adminv1.NodeDrain{}, node("kv-0", 5, nil)
	for name, test := range map[string]struct {
		nodes                nodes
		refuses, left, fails string
		asked                []string
	}{
		"other names are left alone": {nodes: nodes{first, node("kv-old-7", 5, nil), node("n7", 5, nil)}},
		"no node would stay":         {nodes: nodes{node("kv-3", 5, nil)}, fails: "none of the nodes kv-0 to kv-2"},
		"drains begin": {
			nodes: nodes{node("kv-2", 0, drained), node("kv-10", 0, nil)}, left: "draining kv-10", asked: []string{"undrain kv-2", "drain kv-10"},
		},
		"one is refused": {
			nodes: nodes{first, node("kv-3", 5, nil), node("kv-4", 5, nil)}, refuses: "drain kv-4", fails: "not now",
			asked: []string{"drain kv-3", "drain kv-4", "undrain kv-3"},
		},
		"only empty nodes are removed": {
			nodes: nodes{first, node("kv-3", 2, drained), node("kv-4", 0, drained)}, left: "replicas left on kv-3: 2", asked: []string{"remove kv-4"},
		},
		"one still runs": {
			nodes: nodes{first, node("kv-3", 0, drained)}, refuses: "remove kv-3", left: "kv-3 has not stopped yet", asked: []string{"remove kv-3"},
		},
	} {
		cluster := &numbered{nodes: test.nodes, refuses: test.refuses}
		code, _, stderr := runAdmin(t, cluster, "node scale kv 3 --remove --give-up-after -1s") // stops after one step
		require.Equal(t, test.asked, cluster.asked, name)
		if test.fails != "" {
			require.Equal(t, exit.Failed, code, name)
			require.Contains(t, stderr, test.fails, name)
			continue
		}
		require.Equal(t, test.left == "", code == exit.OK, name)
		left, _, _ := strings.Cut(stderr, "\n")
		require.Equal(t, test.left, left, name)
	}
}
