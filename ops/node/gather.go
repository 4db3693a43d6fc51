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

	"github.com/flotillakv/flotilla/ops/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// gather finds the cluster of a new node that has BootstrapExpect, and returns its id: "" if
// this node is to make it. It waits for as long as that takes.
//
// There are never two clusters, because of these rules:
//
//   - G1 Only a node with an empty directory answers Gather, and every address of Join has to
//     answer it. Silence counts as a cluster: that node may be down or starting, with its data.
//   - G2 A node shows its founders to others before it asks for theirs, and makes the cluster
//     only if all have the same, with itself as the first. From then on it shows no others. Of two
//     nodes that take themselves for the first, at least one therefore sees that the other disagrees.
func (d *discovery) gather(ctx context.Context) (id string, err error) {
	var shown []string
	d.lobby.show(nil)
	err = again(ctx, d.log, "finding or making the cluster", func(ctx context.Context) error {
		answers := d.askListed(ctx)
		var found []*internalv1.HelloResponse
		for _, a := range answers {
			if isAdmitted(a.member) {
				found = append(found, a.member)
			}
		}
		var err error
		if found = withoutGivenUp(found); len(found) > 0 {
			id, err = d.clusterOf(found)
			return err
		}
		if shown, err = decide(d.cfg.Name, d.bootID, d.cfg.BootstrapExpect, shown, answers); err != nil {
			d.lobby.show(shown)
			d.lobby.waitFor(err)
		}
		return err
	})
	if err != nil {
		return "", fmt.Errorf("join the cluster: %w", err)
	}
	d.lobby.hide()
	if id != "" {
		return id, nil
	}
	d.log.Info("no node of --join has a cluster, and this one makes it", "nodes", len(shown))
	d.bootstraps = true
	return "", datadir.BeginFounding(d.cfg.DataDir)
}

// listed is what an address of Join answers: one of member, empty and err.
type listed struct {
	address string
	member  *internalv1.HelloResponse
	empty   *internalv1.GatherResponse
	err     error
}

// askListed asks all addresses of Join at once.
func (d *discovery) askListed(ctx context.Context) []listed {
	answers := make([]listed, len(d.cfg.Join))
	var asking sync.WaitGroup
	for i, address := range d.cfg.Join {
		asking.Go(func() { answers[i] = d.askOne(ctx, address) })
	}
	asking.Wait()
	return answers
}

func (d *discovery) askOne(ctx context.Context, address string) listed {
	a := listed{address: address}
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	conn, err := d.peers.dial(address)
	if err != nil {
		a.err = err
		return a
	}
	defer func() { _ = conn.Close() }() // what it was for has been answered
	client := internalv1grpc.NewMembershipServiceClient(conn)
	if a.empty, err = client.Gather(ctx, &internalv1.GatherRequest{}); err != nil {
		a.member, a.err = client.Hello(ctx, &internalv1.HelloRequest{BootId: d.bootID})
	}
	return a
}

// decide returns no error if the node is to make the cluster, and else what it waits for. shown are
// the founders that it has shown since before it asked; founders are those to show from now on.
func decide(name, bootID string, expect int, shown []string, answers []listed) (founders []string, err error) {
	nodes := []*internalv1.GatherResponse{{Name: name, BootId: bootID, Founders: shown}}
	var silent []string
	for _, a := range answers {
		switch {
		case a.empty == nil && a.member != nil:
			silent = append(silent, a.address+" (it is making or joining a cluster)")
		case a.empty == nil:
			silent = append(silent, fmt.Sprintf("%s (%s)", a.address, status.Convert(a.err).Message()))
		case !slices.ContainsFunc(nodes, func(known *internalv1.GatherResponse) bool { return known.GetBootId() == a.empty.GetBootId() }):
			nodes = append(nodes, a.empty)
		}
	}
	if len(silent) > 0 {
		return nil, fmt.Errorf("a cluster is made once all nodes of --join say that they have none: start them with --bootstrap-expect, or correct --join; waiting for %s", strings.Join(silent, ", "))
	}
	slices.SortFunc(nodes, func(a, b *internalv1.GatherResponse) int { return cmp.Compare(a.GetName(), b.GetName()) })
	for i, node := range nodes {
		if i > 0 && node.GetName() == nodes[i-1].GetName() {
			return nil, fmt.Errorf("two nodes have the name %q: give each its own --node-name", node.GetName())
		}
		founders = append(founders, node.GetBootId())
	}
	if len(nodes) < expect {
		return nil, fmt.Errorf("--bootstrap-expect is %d, but --join leads to %d, this node included: name all nodes in --join", expect, len(nodes))
	}
	if first := nodes[0]; first.GetBootId() != bootID {
		return founders, fmt.Errorf("no node has a cluster: waiting for %s to make it", first.GetName())
	}
	for _, node := range nodes {
		if !slices.Equal(node.GetFounders(), founders) {
			return founders, errors.New("no node has a cluster: waiting for " + node.GetName() + " to find the same nodes as this one; all need the same --join")
		}
	}
	return founders, nil
}
