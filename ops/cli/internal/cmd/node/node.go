// Package node implements `flotilla node`, which inspects, scales and removes nodes.
package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	placementcmd "github.com/flotillakv/flotilla/ops/cli/internal/cmd/placement"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clock"
	"github.com/flotillakv/flotilla/ops/node"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// NewCommand returns `flotilla node`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("node", "See the nodes of a cluster, and remove those that are gone", newListCommand(env), newReadyCommand(env), newRemoveCommand(env), newScaleCommand(env))
}

func newListCommand(env *term.Env) *cobra.Command {
	return api.StatusCommand(env, &cobra.Command{
		Use:   "list",
		Short: "List the nodes, as one of them knows them",
		Long: `Lists the nodes of the cluster as the one that is asked knows them: its state,
since when one is dead, and how far its clock is from that of the one that is
asked.`,
		Example: "  $ flotilla node list\n  $ flotilla node list --ops-url http://127.0.0.1:7713 -o json",
	}, printNodes)
}

func printNodes(out *output.Printer, status *node.Status) error {
	if out.JSON {
		return out.PrintJSON(status.Nodes)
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
	for _, n := range status.Nodes {
		state, roles, skew := n.State, "host,gateway", "-"
		if n.DeadSince != nil {
			state = "dead since " + n.DeadSince.UTC().Format(time.RFC3339)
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
			n.Name, state, roles, n.Zone, output.Int(hosted[n.NodeID]), leads, skew, n.PeerAddress, n.Version, n.NodeID,
		})
	}
	return out.PrintTable([]string{"NAME", "STATE", "ROLES", "ZONE", "REPLICAS", "LEADS", "CLOCK", "PEER", "VERSION", "ID"}, rows)
}

func newRemoveCommand(env *term.Env) *cobra.Command {
	return api.AdminAction(env, &cobra.Command{
		Use:   "remove NAME",
		Short: "Take a node that is gone for good out of the cluster",
		Long: `Takes a node out of the cluster, by its name or id, that does not run and will not
again: its replicas are replaced at once, and it is not let in again. A node that
runs is refused: stop it first.`,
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
		Short: "Tell whether a node serves",
		Long: `Asks one node whether it knows its cluster and each of its shards has a leader,
as /readyz does. If not, it says why, and its exit code is 5. It is for health
checks of containers, and for waiting between the restarts of two nodes.`,
		Example: "  $ flotilla node ready\n  $ flotilla node ready --wait 2m --ops-url https://localhost:7703 --ca-file certs/ca.crt",
	}
	o.ops = api.BindOps(env, cmd)
	cmd.Flags().DurationVar(&o.wait, "wait", 0, "ask again for up to this long, until it is")
	return cmdline.Command(cmd, o.run)
}

func (o *readyOptions) run(ctx context.Context, _ []string) error {
	if _, err := o.ops.Resolve(false); err != nil {
		return err
	}
	if strings.Contains(o.ops.URL, ",") {
		return exit.Usagef("--ops-url takes one node here: each is ready, or not, by itself")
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
	for range clock.Every(ctx, pause) {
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
		return connect.NewError(connect.CodeUnavailable, fmt.Errorf("the node does not answer: %w", err))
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
		return exit.Usagef("%s answers %s: --ops-url takes the operators' port", request.URL.Host, response.Status)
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
		Short: "Prepare a set of numbered nodes for having N of them",
		Long: `Prepares the nodes SET-0, SET-1 and so on, as a StatefulSet of Kubernetes names
them, for a change of their number. It drains those from SET-N on, undrains the
others, and waits until the drained ones have no replicas. Then they can be stopped
all at once. If one cannot be drained, the drains that the command began are undone.

With --remove it also waits until they have stopped, and removes them from the
cluster. It starts and stops no node, and can be run again at any time.`,
		Example: "  $ flotilla node scale flotilla 3            # before flotilla-3 and flotilla-4 are stopped\n" +
			"  $ flotilla node scale flotilla 3 --remove   # afterwards",
		PreRunE: func(cmd *cobra.Command, args []string) (err error) {
			s.set = args[0]
			if s.size, err = strconv.ParseUint(args[1], 10, 16); err != nil || s.size == 0 {
				return exit.Usagef("%q is not a number of nodes: give 1 or more", args[1])
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&s.fewerZones, "fewer-zones", false, "go on if the replicas will be in fewer zones")
	cmd.Flags().BoolVar(&s.remove, "remove", false, "wait until the drained nodes have stopped, and remove them")
	cmd.Flags().DurationVar(&s.within, "give-up-after", placementcmd.StallTimeout, "how long to wait while nothing changes")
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
			return fmt.Errorf("nothing has changed for %v (%s): `flotilla placement status` tells more; drains go on until `flotilla placement undrain`", s.within, left)
		}
		if !api.Sleep(ctx, placementcmd.PollInterval) {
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
