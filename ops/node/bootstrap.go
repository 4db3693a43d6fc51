package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// gather finds the cluster for a new node with BootstrapExpect. It returns the cluster ID, or "" if this node must
// create the cluster. It has no timeout. Two rules prevent a second cluster:
//
//   - G1 Only a node with an empty directory responds to Gather, and every Join address must respond. An
//     unreachable node is assumed to have a cluster, because it may be down or starting with its data.
//   - G2 A node publishes its list of founders before it requests the other lists. It creates the cluster only if
//     all lists are equal and it comes first, and it never changes its list afterwards. If two nodes both consider
//     themselves first, at least one therefore sees the disagreement.
func (d *discovery) gather(ctx context.Context) (id string, err error) {
	var published []string
	d.startup.publish(nil)
	err = retry(ctx, d.log, "finding or creating the cluster", func(ctx context.Context) error {
		responses := d.pollAll(ctx)
		var found []*internalv1.HelloResponse
		for _, a := range responses {
			if isAdmitted(a.member) {
				found = append(found, a.member)
			}
		}
		var err error
		if found = withoutGivenUp(found); len(found) > 0 {
			id, err = d.clusterOf(found)
			return err
		}
		if published, err = decide(d.cfg.Name, d.bootID, d.cfg.BootstrapExpect, published, responses); err != nil {
			if slices.ContainsFunc(responses, func(a joinResponse) bool { return isHandshakeError(a.err) }) {
				err = fmt.Errorf("%w: %s", err, d.peers.auth.advice())
			}
			d.startup.publish(published)
			d.startup.setReason(err)
		}
		return err
	})
	if err != nil {
		return "", fmt.Errorf("join the cluster: %w", err)
	}
	d.startup.unpublish()
	if id != "" {
		return id, nil
	}
	d.log.Info("no node in --join has a cluster, so this node is creating one", "nodes", len(published))
	d.bootstraps = true
	return "", datadir.BeginFounding(d.cfg.DataDir)
}

// isHandshakeError reports whether a call failed because of TLS. gRPC keeps only the text of such an error.
func isHandshakeError(err error) bool { return err != nil && strings.Contains(err.Error(), "tls: ") }

// joinResponse is the result of polling a Join address. One of member, empty and err is set.
type joinResponse struct {
	address string
	member  *internalv1.HelloResponse
	empty   *internalv1.GatherResponse
	err     error
}

// pollAll polls all Join addresses concurrently.
func (d *discovery) pollAll(ctx context.Context) []joinResponse {
	responses := make([]joinResponse, len(d.cfg.Join))
	var calls sync.WaitGroup
	for i, address := range d.cfg.Join {
		calls.Go(func() { responses[i] = d.poll(ctx, address) })
	}
	calls.Wait()
	return responses
}

func (d *discovery) poll(ctx context.Context, address string) joinResponse {
	a := joinResponse{address: address}
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	a.empty, a.err = callAddress(d.peers, address, d.peers.auth.policy.Client(), func(client internalv1grpc.MembershipServiceClient) (*internalv1.GatherResponse, error) {
		return client.Gather(ctx, &internalv1.GatherRequest{})
	})
	if a.err != nil {
		a.member, a.err = d.peers.callHello(ctx, address, &internalv1.HelloRequest{BootId: d.bootID})
	}
	return a
}

// decide returns a nil error if this node must create the cluster, and otherwise the reason to wait. published is
// the list of founders that it published before polling, and founders is the list to publish next.
func decide(name, bootID string, expect int, published []string, responses []joinResponse) (founders []string, err error) {
	nodes := []*internalv1.GatherResponse{{Name: name, BootId: bootID, Founders: published}}
	var unreachable []string
	for _, a := range responses {
		switch {
		case a.empty == nil && a.member != nil:
			unreachable = append(unreachable, a.address+" (it is creating or joining a cluster)")
		case a.empty == nil:
			unreachable = append(unreachable, fmt.Sprintf("%s (%s)", a.address, status.Convert(a.err).Message()))
		case !slices.ContainsFunc(nodes, func(known *internalv1.GatherResponse) bool { return known.GetBootId() == a.empty.GetBootId() }):
			nodes = append(nodes, a.empty)
		}
	}
	if len(unreachable) > 0 {
		return nil, fmt.Errorf("a cluster is created once all nodes in --join report that they have none: start them with --bootstrap-expect, or correct --join; waiting for %s", strings.Join(unreachable, ", "))
	}
	slices.SortFunc(nodes, func(a, b *internalv1.GatherResponse) int { return cmp.Compare(a.GetName(), b.GetName()) })
	for i, node := range nodes {
		if i > 0 && node.GetName() == nodes[i-1].GetName() {
			return nil, fmt.Errorf("two nodes have the name %q: give each its own --node-name", node.GetName())
		}
		founders = append(founders, node.GetBootId())
	}
	if len(nodes) < expect {
		return nil, fmt.Errorf("--bootstrap-expect is %d, but --join leads to %d, including this node: list all nodes in --join", expect, len(nodes))
	}
	if first := nodes[0]; first.GetBootId() != bootID {
		return founders, fmt.Errorf("no node has a cluster: waiting for %s to create it", first.GetName())
	}
	for _, node := range nodes {
		if !slices.Equal(node.GetFounders(), founders) {
			return founders, errors.New("no node has a cluster: waiting for " + node.GetName() + " to find the same nodes as this one; all need the same --join")
		}
	}
	return founders, nil
}
