package plan

import (
	"fmt"
	"time"
)

// bring carries out an operator's request to move a replica. It adds a replica on the target node, and board.shrink later removes
// the replica on the source node. Once the move is complete or has become impossible, bring clears the request.
func (b *board) bring(g *group) (Step, bool) {
	move := g.record.GetMove()
	if move == nil {
		return Step{}, false
	}
	on := func(id string) func(member) bool { return func(m member) bool { return m.node.ID == id } }
	from, to := b.node(move.GetFromNodeId()), b.node(move.GetToNodeId())
	gone, there := len(g.where(on(from.ID))) == 0, len(g.where(on(to.ID))) > 0
	var end string
	switch {
	case gone && there:
		end = "the replica has moved"
	case gone:
		end = fmt.Sprintf("%s no longer has a replica of the shard", from.name())
	case there && len(g.members) <= g.wanted:
		end = fmt.Sprintf("the shard needs the replica on %s as well", from.name())
	case to.lost || to.Record.GetState() != active || !there && !to.hasCapacity(g.load.Bytes):
		end = fmt.Sprintf("%s cannot accept replicas", to.name())
	case b.moveTimedOut(g):
		end = "the move timed out"
	case !there && b.mayAdd(false) && b.takes(to, g, false) && !b.endangers(g, to):
		return b.addOn(g, to, fmt.Sprintf("an operator requested the move from %s", from.name())), true
	default:
		return Step{}, false // wait for other changes to finish
	}
	return Step{Kind: KindSettle, Shard: g.shard, Node: to.ID, Name: to.name(), Reason: end}, true
}

// moveTimedOut reports whether the deadline of a shard's requested move has passed, or was set by a clock that was far ahead.
// Such a deadline would block other requests for as long as the clock was ahead.
func (b *board) moveTimedOut(g *group) bool {
	left := time.UnixMilli(int64(g.record.GetMove().GetUntilMs())).Sub(b.view.Now)
	return left < 0 || left > 2*MoveTime
}
