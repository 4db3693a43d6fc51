package watching

import (
	"context"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
)

// A Place is where a namespace is, and whose its watches are.
type Place struct {
	Shard shards.ShardID
	Owner watch.Owner
	// Find finds the shard again once the namespace has left the one where it was; nil for
	// a namespace that never moves.
	Find func(ctx context.Context, left shards.ShardID) (shards.ShardID, error)
	// Monitor calls cutOff whenever this node cannot reach a shard's leader, until stop is called. It returns an error if that
	// is already the case. If it is nil, the watch or wait stays open during outages.
	Monitor func(shard shards.ShardID, cutOff func()) (stop func(), err error)
	// moved says that it has left the shard.
	moved bool
}

// Leaves remembers and reports whether the namespace has moved to another shard, judging by the error of this one.
func (p *Place) Leaves(err error) bool {
	p.moved = p.Find != nil && retry.OldRoute(err)
	return p.moved
}

// FindAgain finds the shard that the namespace has moved to, if it has.
func (p *Place) FindAgain(ctx context.Context) error {
	if !p.moved {
		return nil
	}
	found, err := p.Find(ctx, p.Shard)
	if err == nil {
		p.Shard, p.moved = found, false // if not, the shard says so again
	}
	return err
}
