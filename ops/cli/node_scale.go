package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// A scaling makes a set of numbered nodes smaller or larger.
type scaling struct {
	adminOptions
	set                string
	size               uint64
	fewerZones, remove bool
	within             time.Duration
}

func newNodeScaleCommand(env *Env) *cobra.Command {
	s := &scaling{}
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
		Args: args(cobra.ExactArgs(2)),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			s.set = args[0]
			if s.size, err = strconv.ParseUint(args[1], 10, 16); err != nil || s.size == 0 {
				return usageError{fmt.Errorf("%q is not a number of nodes: give 1 or more", args[1])}
			}
			client, err := s.connect(cmd, env)
			if err != nil {
				return err
			}
			if err := s.run(cmd.Context(), env, client); err != nil {
				return err
			}
			return printDone(env, s.output.json(), fmt.Sprintf("no node from %s-%d on has replicas", s.set, s.size))
		},
	}
	s.bind(cmd.Flags())
	cmd.Flags().BoolVar(&s.fewerZones, "fewer-zones", false, "go on if the replicas will be in fewer zones")
	cmd.Flags().BoolVar(&s.remove, "remove", false, "wait until the drained nodes have stopped, and remove them")
	cmd.Flags().DurationVar(&s.within, "give-up-after", progressWithin, "how long to wait while nothing changes")
	return cmd
}

// run takes steps until nothing is left. It outlasts nodes that restart meanwhile.
func (s *scaling) run(ctx context.Context, env *Env, client adminClient) error {
	progress, before := time.Now(), ""
	for {
		left, err := s.step(ctx, client)
		switch code := connect.CodeOf(err); {
		case err == nil && left == "":
			return nil
		case err == nil:
			if left != before {
				progress, before = time.Now(), left
				tell(env.Err, left)
			}
		case code == connect.CodeUnavailable, code == connect.CodeDeadlineExceeded, code == connect.CodeAborted,
			code == connect.CodeUnknown && errors.As(err, new(*connect.Error)):
			left = err.Error()
			tell(env.Err, left)
		default:
			return err
		}
		if time.Since(progress) > s.within {
			return fmt.Errorf("nothing has changed for %v (%s): `flotilla placement status` tells more; drains go on until `flotilla placement undrain`", s.within, left)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(placementEvery):
		}
	}
}

// step does what can be done now, and says what is left; "" if nothing is.
func (s *scaling) step(ctx context.Context, client adminClient) (left string, err error) {
	ctx, cancel := context.WithTimeout(ctx, operatorTimeout)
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
		return "draining " + strings.Join(began, ", "), err // they may have got replicas since they were counted
	}
	var waits []string
	for _, n := range going {
		switch {
		case n.GetReplicas() > 0:
			waits = append(waits, fmt.Sprintf("replicas left on %s: %d", n.GetName(), n.GetReplicas()))
			waits = append(waits, waitsOn(placement, []string{n.GetId()})...)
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
		waits = append(waits, pausedText(pause))
	}
	return strings.Join(waits, "; "), nil
}

// divide picks the nodes of the set.
func (s *scaling) divide(nodes []*adminv1.PlacementNode) (staying, going []*adminv1.PlacementNode) {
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

// drain begins the drains that are missing, or none of them if one is refused.
func (s *scaling) drain(ctx context.Context, client adminClient, going []*adminv1.PlacementNode) (began []string, err error) {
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
