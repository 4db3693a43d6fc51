package flotilla

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// All processes of an application usually have the same URLs. A client starts at the first, which is the only one known to be
// nearby. It then moves to a random node of that region, so that the nodes share the connections.
const (
	// spreadAfter is the delay between the first response and the move. A short-lived client has exited by then.
	spreadAfter = time.Second
	// spreadAgainAfter is the pause before a node that has reported no location is asked again.
	spreadAgainAfter = 30 * time.Second
	// regionTimeout limits the request for a node's region.
	regionTimeout = 2 * time.Second
)

// spread moves the client to a random node in the region of its current one.
func (c *Client) spread() {
	ctx, cancel := c.untilClosed(context.Background()) //nolint:forbidigo // it belongs to no call, and Close ends it
	defer cancel(nil)
	if !pacing.Sleep(ctx, spreadAfter) {
		return
	}
	from := c.endpoints.current()
	own, err := c.locationOf(ctx, from)
	if own == nil {
		// A node reports none while it is cut off. So does a server before 0.6.0, whose other nodes may be far away.
		_, again := retryable(err)
		c.endpoints.spreadDue.Store(again || ctx.Err() == nil && OutcomeUnknown(err) || err == nil && pacing.Sleep(ctx, spreadAgainAfter))
		return
	}
	var nearby []int
	for _, index := range rand.Perm(len(c.endpoints.urls)) { //nolint:gosec // it only spreads the load
		if index == from || own.GetRegion() == "" && len(nearby) > 0 { // without regions, one working node is all that has to be found
			nearby = append(nearby, index)
		} else if !c.endpoints.hasFailed(index) {
			if other, _ := c.locationOf(ctx, index); other != nil && other.GetRegion() == own.GetRegion() {
				nearby = append(nearby, index)
			}
		}
	}
	c.endpoints.prefer(nearby, from)
}

// locationOf returns the location of an endpoint, or nil if the node does not report it.
func (c *Client) locationOf(ctx context.Context, index int) (*flotillav1.NodeLocation, error) {
	ctx, cancel := context.WithTimeout(withEndpoint(ctx, index), regionTimeout)
	defer cancel()
	response, err := c.kv.Batch(ctx, &flotillav1.BatchRequest{})
	if err != nil {
		return nil, fromConnect(err)
	}
	return response.GetLocation(), nil
}

// prefer puts the nearby endpoints first in the failover order. Unless the client has already left the endpoint from, it moves to the
// first of them, with its watches and waits.
func (e *endpoints) prefer(nearby []int, from int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	known := *e.known.Load()
	others := slices.DeleteFunc(slices.Clone(known.order), func(index int) bool { return slices.Contains(nearby, index) })
	known.order, known.nearby = slices.Concat(nearby, others), len(nearby)
	moves := known.current == from && nearby[0] != from
	if moves {
		known.current = nearby[0]
	}
	e.reroute(&known)
	if !moves {
		return
	}
	e.movedFrom.Store(&from)
	for namespace, bindings := range e.bindings {
		for b := range bindings {
			if b.index == from && e.serving(namespace) != from {
				b.cancel(errRerouted)
			}
		}
	}
}

// hasLeft reports whether spread has moved the client away from an endpoint.
func (e *endpoints) hasLeft(index int) bool {
	from := e.movedFrom.Load()
	return from != nil && *from == index && e.current() != index
}

// hasFailed reports whether the client has ever failed over from an endpoint. It may still respond while it is cut off.
func (e *endpoints) hasFailed(index int) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return !e.avoidUntil[index].IsZero()
}
