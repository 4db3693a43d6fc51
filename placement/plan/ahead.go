package plan

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// An Ahead is a predicted step, with the cluster's score after that step.
type Ahead struct {
	Step
	After Score
}

// LookAhead predicts the steps that placement will take until it has nothing left to do, up to the given number of steps, and the view
// after them. It assumes that nothing else happens and that every step completes immediately. It does not modify the given view.
func LookAhead(v View, p Policy, most int) ([]Ahead, View) {
	v.Nodes, v.Shards = slices.Clone(v.Nodes), slices.Clone(v.Shards)
	var steps []Ahead
	for len(steps) < most {
		planned := Plan(v, p)
		for _, step := range planned[:min(len(planned), most-len(steps))] {
			v.take(step)
			v.finish()
			steps = append(steps, Ahead{Step: step, After: ScoreOf(v)})
		}
		if len(planned) == 0 && !v.finish() { // v.finish also completes changes that were in progress before the first step
			break
		}
		v.Now = v.Now.Add(time.Second)
	}
	return steps, v
}

// take applies a step to the view, with the same effect that committing the step would have on the catalog records.
func (v *View) take(step Step) {
	switch step.Kind {
	case KindDead, KindAlive:
		for i, n := range v.Nodes {
			if n.ID == step.Node {
				v.Nodes[i].Record = proto.CloneOf(n.Record)
				v.Nodes[i].Record.DeadSinceMs = 0
				if step.Kind == KindDead {
					v.Nodes[i].Record.DeadSinceMs = uint64(v.Now.UnixMilli())
				}
			}
		}
	case KindPause:
		v.Paused, v.Lifted = true, false
	case KindLevel:
		v.Level = step.Level
	case KindAdd, KindPromote, KindRemove, KindLead, KindSettle:
		for i, s := range v.Shards {
			if s.ID == step.Shard {
				v.Shards[i].Record = step.Placement(s.Record)
			}
		}
	}
}

// finish updates the view as if the pending replica changes had completed, and reports whether there were any. Removals always
// complete. Other changes complete only if the replica's node is alive.
func (v *View) finish() bool {
	living := make(map[string]bool, len(v.Nodes))
	for _, n := range v.Nodes {
		living[n.ID] = n.Alive
	}
	changed := false
	for i, s := range v.Shards {
		for _, r := range s.Record.GetReplicas() {
			if r.GetState() == removing || r.GetState() != voter && r.GetState() != caughtUp && living[r.GetNodeId()] {
				v.fill(r, float64(s.Load.Bytes))
				v.Shards[i].Record = Finished(v.Shards[i].Record, r.GetReplicaId())
				changed = true
			}
		}
	}
	return changed
}

// fill adjusts a node's disk usage for a replica that is added or removed.
func (v *View) fill(r *internalv1.ReplicaRecord, bytes float64) {
	switch r.GetState() {
	case adding, catchingUp:
	case removing:
		bytes = -bytes
	default:
		return
	}
	for i, n := range v.Nodes {
		if n.ID == r.GetNodeId() && n.Load != nil && n.Load.DiskBytes > 0 {
			load := *n.Load
			load.Disk = max(0, load.Disk+bytes/float64(load.DiskBytes))
			v.Nodes[i].Load = &load
		}
	}
}

// Finished returns a copy of the record in which the pending change of one replica is complete.
func Finished(record *internalv1.PlacementRecord, replica uint64) *internalv1.PlacementRecord {
	record = proto.CloneOf(record)
	for i, r := range record.GetReplicas() {
		if r.GetReplicaId() != replica {
			continue
		}
		switch r.GetState() {
		case adding, catchingUp:
			r.State = caughtUp
		case removing:
			record.Replicas = slices.Delete(record.Replicas, i, i+1)
		default:
			r.State = voter
		}
		break
	}
	return record
}
