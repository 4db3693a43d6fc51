// Package fanout sends a request to all other nodes, for results that are assembled from the memory of each node.
package fanout

import (
	"cmp"
	"context"
	"sync"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// timeout is how long a result waits for another node.
const timeout = time.Second

// A Result is the response or error of one node.
type Result[A any] struct {
	// Node is the node's name, or its ID if it has none.
	Node     string
	Response A
	Err      error
}

// Call calls all nodes concurrently, except self and removed nodes. It returns within a second.
func Call[R, A any](
	ctx context.Context, self string, nodes map[string]*internalv1.NodeRecord, call func(ctx context.Context, node string, req R) (A, error), req R,
) []*Result[A] {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var results []*Result[A]
	var calls sync.WaitGroup
	for id, node := range nodes {
		if id == self || node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		result := &Result[A]{Node: cmp.Or(node.GetName(), id)}
		results = append(results, result)
		calls.Go(func() { result.Response, result.Err = call(ctx, id, req) })
	}
	calls.Wait()
	return results
}
