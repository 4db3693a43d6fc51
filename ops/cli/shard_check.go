package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// checkedNode is the result of `shard check` for one node.
type checkedNode struct {
	Node          string `json:"node"`
	NodeID        string `json:"node_id"`
	VerifiedBytes uint64 `json:"verified_bytes"`
	// Result is "intact", "repaired", "damaged" or "unchecked".
	Result string `json:"result"`
	Detail string `json:"detail,omitempty"`
}

func newShardCheckCommand(env *Env) *cobra.Command {
	opts := &adminOptions{}
	cmd := &cobra.Command{
		Use:   "check [SHARD]",
		Short: "Verify checksums and compare replicas now",
		Long: `Scrubs the nodes that host a shard, or all nodes, one at a time. The shards of a node share their
files, so each node verifies its whole store and Raft log. It then compares the stored rows of all
its replicas with the other voters. Nodes also do this daily, at a slower pace.

A node with a damaged file rebuilds its store from the other nodes. A replica whose rows differ from
an agreeing quorum is saved in set-aside/ and replaced. Without such a quorum, all replicas keep
serving, and reads can return different values. Start any stopped nodes, add a third node if there
are only two, and check again. If no quorum agrees even then, restore the shard's namespaces from a
backup.

The command fails if a node is damaged or could not be checked completely. Raft logs in the legacy
format cannot be checked, and rows are compared only from feature level 10 on.`,
		Example: "  $ flotilla shard check\n  $ flotilla shard check 7",
		Args:    args(cobra.MaximumNArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			client, err := opts.connect(cmd, env)
			if err != nil {
				return err
			}
			nodes, err := nodesToCheck(cmd.Context(), client, args)
			if err != nil {
				return err
			}
			if err := checkNodes(cmd.Context(), env, client, nodes); err != nil {
				return err
			}
			return printChecked(env, opts.output.json(), nodes)
		},
	}
	opts.bind(cmd.Flags())
	return cmd
}

func nodesToCheck(ctx context.Context, client adminClient, args []string) (nodes []checkedNode, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	placement, err := client.GetPlacement(ctx, &adminv1.GetPlacementRequest{})
	if err != nil {
		return nil, err
	}
	var shard *adminv1.PlacementShard
	if len(args) == 1 {
		if _, err := shardArg(args[0]); err != nil {
			return nil, err
		}
		if shard = shardOf(placement, args[0]); shard == nil {
			return nil, connect.NewError(connect.CodeNotFound, fmt.Errorf("shard %s does not exist: see `flotilla shard list`", args[0]))
		}
	}
	for _, n := range placement.GetNodes() {
		hosts := slices.ContainsFunc(shard.GetReplicas(), func(r *adminv1.PlacementReplica) bool { return r.GetNodeId() == n.GetId() })
		if hosts || shard == nil && n.GetHosts() {
			nodes = append(nodes, checkedNode{Node: n.GetName(), NodeID: n.GetId()})
		}
	}
	return nodes, nil
}

// checkNodes scrubs the nodes, and fills in their results.
func checkNodes(ctx context.Context, env *Env, client adminClient, nodes []checkedNode) (err error) {
	line := &progressLine{env: env}
	defer line.end()
	for i := range nodes {
		n := &nodes[i]
		var progress *adminv1.CheckNodeResponse
		for !progress.GetDone() { // the server waits before it responds
			if progress != nil {
				line.tell(fmt.Sprintf("checking %s (%d of %d): %s of %s", n.Node, i+1, len(nodes), rounded(progress.GetReadBytes()), rounded(progress.GetTotalBytes())))
			}
			limited, cancel := context.WithTimeout(ctx, callTime)
			progress, err = client.CheckNode(limited, &adminv1.CheckNodeRequest{NodeId: n.NodeID, Pass: progress.GetPass()})
			if cancel(); err != nil {
				return err
			}
		}
		n.VerifiedBytes = progress.GetReadBytes()
		n.Result, n.Detail = checkResult(progress)
	}
	return nil
}

func checkResult(done *adminv1.CheckNodeResponse) (result, detail string) {
	switch {
	case done.GetDamage() != "":
		return "damaged", done.GetDamage()
	case done.GetError() != "":
		return "unchecked", done.GetError()
	case done.GetRepaired() != "":
		return "repaired", done.GetRepaired()
	default:
		return "intact", ""
	}
}

func printChecked(env *Env, asJSON bool, nodes []checkedNode) error {
	var failed error
	var rows [][]string
	for _, n := range nodes {
		result := n.Result
		if n.Detail != "" {
			result += ": " + n.Detail
		}
		if n.Result == "damaged" || n.Result == "unchecked" {
			failed = errors.New("some nodes are damaged or unchecked. A damaged node rebuilds itself if it can: follow that with `flotilla placement status`")
		}
		rows = append(rows, []string{n.Node, rounded(n.VerifiedBytes), result})
	}
	if asJSON {
		return errors.Join(printJSON(env.Out, map[string]any{"nodes": nodes}), failed)
	}
	return errors.Join(printTable(env.Out, []string{"NODE", "VERIFIED", "RESULT"}, rows), failed)
}
