// Package node implements `flotilla node`, which inspects, scales and removes nodes.
package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	placementcmd "github.com/flotillakv/flotilla/ops/cli/internal/cmd/placement"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/node"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// NewCommand returns `flotilla node`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("node", "Inspect, scale and remove nodes",
		newGetCommand(env), newListCommand(env), newReadyCommand(env), newOKToStopCommand(env), newRemoveCommand(env), newScaleCommand(env))
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "get NAME",
		Short:   "Show a node's state and broken links",
		Long:    "Shows one node, selected by name or ID, as seen by the queried node.",
		Example: "  $ flotilla node get n3",
	}
	return api.StatusCommand(env, cmd, func(out *output.Printer, status *node.Status) error {
		wanted := cmd.Flags().Arg(0)
		status.Nodes = slices.DeleteFunc(status.Nodes, func(n node.Member) bool { return n.Name != wanted && n.NodeID != wanted })
		switch {
		case len(status.Nodes) == 0:
			return exit.NotFoundf("node %q not found: see 'flotilla node list'", wanted)
		case len(status.Nodes) > 1:
			return exit.Usagef("several nodes are named %q: use an ID from 'flotilla node list'", wanted)
		case out.JSON:
			return out.PrintJSON(withBrokenLinks(status)[0])
		}
		name := status.Nodes[0].Name
		status.BrokenLinks = slices.DeleteFunc(status.BrokenLinks, func(l node.BrokenLink) bool { return l.From != name && l.To != name })
		return printNodes(out, status)
	})
}

func newListCommand(env *term.Env) *cobra.Command {
	return api.StatusCommand(env, &cobra.Command{
		Use:   "list",
		Short: "List the cluster's nodes",
		Long: `Lists the cluster's nodes as seen by the queried node. It shows each node's state, when a dead node
failed, and its clock offset from the queried node. Broken links between nodes are listed below the
table. Without a quorum, the command warns that the list may be stale, and marks unreachable nodes.`,
		Example: "  $ flotilla node list\n  $ flotilla node list --ops-url http://127.0.0.1:7713 -o json",
	}, printNodes)
}

func printNodes(out *output.Printer, status *node.Status) error {
	if out.JSON {
		return out.PrintJSON(withBrokenLinks(status))
	}
	led, hosted := make(map[string]int), make(map[string]int)
	for _, s := range status.Shards {
		led[s.LeaderNode]++
	}
	for _, placed := range status.Placements {
		for _, r := range placed.Replicas {
			hosted[r.NodeID]++
		}
	}
	var rows [][]string
	zoneTitle := "ZONE"
	for _, n := range status.Nodes {
		if n.Region != "" {
			zoneTitle = "REGION/ZONE"
		}
		state, roles, skew := n.State, "host,gateway", "-"
		if n.DeadSince != nil {
			state = "dead since " + n.DeadSince.UTC().Format(time.RFC3339)
		} else if status.Stale && n.Unreachable {
			state = "unreachable" // without a quorum, it cannot be marked as dead
		}
		if !n.Hosts {
			roles = "gateway"
		}
		leads := output.Int(led[n.NodeID])
		if len(status.Shards) == 0 {
			leads = "-" // the queried node has no replicas, so it knows no leaders
		}
		if n.ClockSkewSeconds != nil {
			skew = fmt.Sprintf("%+.3fs", *n.ClockSkewSeconds)
		}
		rows = append(rows, []string{
			n.Name, state, roles, placementcmd.Location(n.Region, n.Zone), output.Int(hosted[n.NodeID]), leads, skew, n.PeerAddress, n.Version, n.NodeID,
		})
	}
	err := out.PrintTable([]string{"NAME", "STATE", "ROLES", zoneTitle, "REPLICAS", "LEADS", "CLOCK", "PEER", "VERSION", "ID"}, rows)
	for _, link := range status.BrokenLinks {
		fmt.Fprintln(out.Out, "broken link:", link)
	}
	return err
}

// listedNode is a node with its broken outgoing links.
type listedNode struct {
	node.Member
	BrokenLinks []node.BrokenLink `json:"broken_links,omitempty"`
	Stale       bool              `json:"stale,omitempty"`
}

func withBrokenLinks(status *node.Status) (list []listedNode) {
	for _, member := range status.Nodes {
		listed := listedNode{Member: member, Stale: status.Stale}
		for _, link := range status.BrokenLinks {
			if link.From == member.Name {
				listed.BrokenLinks = append(listed.BrokenLinks, link)
			}
		}
		list = append(list, listed)
	}
	return list
}

func newRemoveCommand(env *term.Env) *cobra.Command {
	return api.AdminAction(env, &cobra.Command{
		Use:     "remove NAME",
		Aliases: []string{"delete"},
		Short:   "Permanently remove a node from the cluster",
		Long: `Removes a node by name or ID. Its replicas are replaced immediately, and it cannot rejoin. A running
node cannot be removed, so stop it first. Then run 'cert revoke', so that nobody can use its
certificate to join as a new node.`,
		Example: "  $ flotilla node remove n3",
	}, func(ctx context.Context, client api.AdminClient, args []string) (string, error) {
		_, err := client.RemoveNode(ctx, &adminv1.RemoveNodeRequest{Node: args[0]})
		return args[0] + " is removed", err
	})
}

type readyOptions struct {
	wait time.Duration
	ops  *api.OpsOptions
}

func newReadyCommand(env *term.Env) *cobra.Command {
	o := &readyOptions{}
	cmd := &cobra.Command{
		Use:   "ready",
		Short: "Check whether a node is ready",
		Long: `Checks that a node knows its cluster and that each of its shards has a leader, like /readyz. If not,
it prints the reason and exits with 5. Use it for container health checks, and after a restart.
Before you stop a node, use 'flotilla node ok-to-stop'.`,
		Example: "  $ flotilla node ready\n  $ flotilla node ready --wait 2m --ops-url https://localhost:7703 --ca-file certs/ca.crt",
	}
	o.ops = api.BindOps(env, cmd)
	cmd.Flags().DurationVar(&o.wait, "wait", 0, "wait up to this long for the node to become ready")
	return cmdline.Command(cmd, o.run)
}

func (o *readyOptions) run(ctx context.Context, _ []string) error {
	if _, err := o.ops.Resolve(false); err != nil {
		return err
	}
	if strings.Contains(o.ops.URL, ",") {
		return exit.Usagef("--ops-url must be a single URL, because readiness is per node")
	}
	client, err := o.ops.HTTPClient()
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimRight(o.ops.URL, "/")+"/readyz", http.NoBody)
	if err != nil {
		return exit.Usagef("--ops-url: %w", err)
	}
	if err := awaitReady(o.ops.Out.Env, client, request, o.wait); err != nil {
		return err
	}
	return o.ops.Out.PrintDone("the node is ready")
}

// awaitReady polls until the node is ready or wait has passed, and prints the reason whenever it changes.
func awaitReady(env *term.Env, client *api.HTTPClient, request *http.Request, wait time.Duration) error {
	const pause = 200 * time.Millisecond
	ctx, cancel := context.WithTimeout(request.Context(), wait)
	defer cancel()
	err, reported := checkReady(client, request), ""
	if wait <= 0 || connect.CodeOf(err) != connect.CodeUnavailable {
		return err
	}
	for range pacing.Every(ctx, pause) {
		if err.Error() != reported {
			reported = err.Error()
			term.Writeln(env.Err, "waiting:", strings.TrimPrefix(reported, connect.CodeUnavailable.String()+": "))
		}
		if err = checkReady(client, request); connect.CodeOf(err) != connect.CodeUnavailable {
			break
		}
	}
	return err
}

func checkReady(client *api.HTTPClient, request *http.Request) error {
	ctx, cancel := context.WithTimeout(request.Context(), api.OpsTimeout)
	defer cancel()
	response, err := client.Do(request.WithContext(ctx))
	if _, final := errors.AsType[*connect.Error](err); final {
		return err
	}
	if err != nil {
		return connect.NewError(connect.CodeUnavailable, fmt.Errorf("the node is not responding: %w", err))
	}
	defer response.Body.Close()
	const reasonMax = 1 << 10
	reason, _ := io.ReadAll(io.LimitReader(response.Body, reasonMax))
	switch response.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusServiceUnavailable:
		return connect.NewError(connect.CodeUnavailable, errors.New(exit.NotReadyPrefix+strings.TrimSpace(string(reason))))
	default:
		return exit.Usagef("%s returned %s: set --ops-url to the ops port", request.URL.Host, response.Status)
	}
}

// scaleOptions holds the arguments and flags of `node scale`.
type scaleOptions struct {
	set                string
	size               uint64
	fewerZones, remove bool
	within             time.Duration
}

func newScaleCommand(env *term.Env) *cobra.Command {
	s := &scaleOptions{}
	cmd := &cobra.Command{
		Use:   "scale SET N",
		Short: "Prepare to scale a set of numbered nodes to N",
		Long: `Prepares to resize the set of nodes SET-0, SET-1 and so on, as named by a Kubernetes StatefulSet. It
drains SET-N and higher, undrains the others, and waits until the drained nodes have no replicas.
You can then stop them all at once. If a node cannot be drained, the command undoes the drains it
started.

With --remove, it also waits for the drained nodes to stop, and removes them from the cluster. It
never starts or stops nodes, and is safe to run again.`,
		Example: "  $ flotilla node scale flotilla 3            # before flotilla-3 and flotilla-4 are stopped\n" +
			"  $ flotilla node scale flotilla 3 --remove   # afterwards",
		PreRunE: func(cmd *cobra.Command, args []string) (err error) {
			s.set = args[0]
			if s.size, err = strconv.ParseUint(args[1], 10, 16); err != nil || s.size == 0 {
				return exit.Usagef("invalid node count %q: must be at least 1", args[1])
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&s.fewerZones, "fewer-zones", false, "continue even if replicas will span fewer zones or regions")
	cmd.Flags().BoolVar(&s.remove, "remove", false, "wait until the drained nodes have stopped, and remove them")
	cmd.Flags().DurationVar(&s.within, "give-up-after", placementcmd.StallTimeout, "fail after this long without progress")
	return api.LongAdminCommand(env, cmd, s.run)
}

// run repeats step until it is done, and tolerates node restarts.
func (s *scaleOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
	progress, before := time.Now(), ""
	for {
		left, err := s.step(ctx, client)
		switch code := connect.CodeOf(err); {
		case err == nil && left == "":
			return out.PrintDone(fmt.Sprintf("no node from %s-%d on has replicas", s.set, s.size))
		case err == nil:
			if left != before {
				progress, before = time.Now(), left
				term.Writeln(out.Err, left)
			}
		case code == connect.CodeUnavailable, code == connect.CodeDeadlineExceeded, code == connect.CodeAborted,
			code == connect.CodeUnknown && errors.As(err, new(*connect.Error)):
			left = err.Error()
			term.Writeln(out.Err, left)
		default:
			return err
		}
		if time.Since(progress) > s.within {
			return fmt.Errorf("no progress for %v (%s): see `flotilla placement status`; drains continue until `flotilla placement undrain`", s.within, left)
		}
		if !pacing.Sleep(ctx, placementcmd.PollInterval) {
			return ctx.Err()
		}
	}
}

// step makes all changes that are possible now, and describes the remaining work. It returns "" when done.
func (s *scaleOptions) step(ctx context.Context, client api.AdminClient) (left string, err error) {
	ctx, cancel := context.WithTimeout(ctx, api.OpsTimeout)
	defer cancel()
	placement, err := client.GetPlacement(ctx, &adminv1.GetPlacementRequest{})
	if err != nil {
		return "", err
	}
	staying, going := s.divide(placement.GetNodes())
	if len(staying) == 0 {
		return "", fmt.Errorf("the cluster has none of the nodes %s-0 to %[1]s-%d: `flotilla node list` shows their names", s.set, s.size-1)
	}
	for _, n := range staying {
		if n.GetDrain() != nil {
			if _, err := client.UndrainNode(ctx, &adminv1.UndrainNodeRequest{Node: n.GetId()}); err != nil {
				return "", err
			}
		}
	}
	if began, err := s.drain(ctx, client, going); err != nil || len(began) > 0 {
		return "draining " + strings.Join(began, ", "), err // they may have received replicas since the count
	}
	var waits []string
	for _, n := range going {
		switch {
		case n.GetReplicas() > 0:
			waits = append(waits, fmt.Sprintf("replicas left on %s: %d", n.GetName(), n.GetReplicas()))
			waits = append(waits, placementcmd.WaitsOn(placement, []string{n.GetId()})...)
		case s.remove:
			_, err := client.RemoveNode(ctx, &adminv1.RemoveNodeRequest{Node: n.GetId()})
			if connect.CodeOf(err) == connect.CodeFailedPrecondition {
				waits = append(waits, n.GetName()+" has not stopped yet")
			} else if err != nil {
				return "", err
			}
		}
	}
	if pause := placement.GetPause(); pause != nil && len(waits) > 0 {
		waits = append(waits, placementcmd.PausedText(pause))
	}
	return strings.Join(waits, "; "), nil
}

// divide splits the set's nodes into those to keep and those to drain.
func (s *scaleOptions) divide(nodes []*adminv1.PlacementNode) (staying, going []*adminv1.PlacementNode) {
	for _, n := range nodes {
		suffix, ok := strings.CutPrefix(n.GetName(), s.set+"-")
		switch number, err := strconv.ParseUint(suffix, 10, 64); {
		case !ok || err != nil || !n.GetHosts():
		case number < s.size:
			staying = append(staying, n)
		default:
			going = append(going, n)
		}
	}
	return staying, going
}

// drain starts the missing drains, and undoes them if one is rejected.
func (s *scaleOptions) drain(ctx context.Context, client api.AdminClient, going []*adminv1.PlacementNode) (began []string, err error) {
	for _, n := range going {
		if n.GetDrain() != nil {
			continue
		}
		_, err := client.DrainNode(ctx, &adminv1.DrainNodeRequest{Node: n.GetId(), FewerZones: s.fewerZones})
		if connect.CodeOf(err) == connect.CodeFailedPrecondition {
			for _, name := range began {
				_, undoErr := client.UndrainNode(ctx, &adminv1.UndrainNodeRequest{Node: name})
				err = errors.Join(err, undoErr)
			}
		}
		if err != nil {
			return nil, err
		}
		began = append(began, n.GetName())
	}
	return began, nil
}
