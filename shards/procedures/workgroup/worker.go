package workgroup

import (
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

func join(tx procedure.Tx, req *flotillav1.JoinWorkGroupRequest) (*flotillav1.JoinWorkGroupResponse, error) {
	g := open(tx, req.GetName())
	switch {
	case g == nil && req.GetPartitions() == 0:
		return nil, ErrNotFound
	case g == nil:
		g = newGroup(tx, req.GetName(), &internalv1.WorkGroupState{Settings: &flotillav1.WorkGroupSettings{Partitions: req.GetPartitions()}})
	case req.GetPartitions() != 0 && req.GetPartitions() != g.GetSettings().GetPartitions():
		return nil, ErrDiffers.With(refusal.Metadata{"partitions": g.GetSettings().GetPartitions()})
	}

	at := slices.IndexFunc(g.GetWorkers(), func(w *internalv1.WorkGroupWorker) bool { return w.GetName() == req.GetWorker() })
	if at >= 0 && req.GetFormerToken() != 0 {
		if w := g.GetWorkers()[at]; w.GetToken() != 0 && w.GetToken() != req.GetFormerToken() || w.GetNextToken() != 0 {
			return nil, ErrTaken
		}
	}

	token := tx.NextToken()
	if err := tx.AttachToLease(req.GetLease(), workerName(g.name, token)); err != nil {
		return nil, err
	}
	g.recordSettings(token)
	answer := &flotillav1.JoinWorkGroupResponse{Token: token, Settings: g.GetSettings()}
	if at < 0 {
		if len(g.GetWorkers()) >= workersMax {
			return nil, &tenancy.QuotaError{Limit: "work_group_workers_max", Value: workersMax}
		}
		g.LastWorker++
		g.Workers = append(g.GetWorkers(), &internalv1.WorkGroupWorker{Number: g.GetLastWorker(), Name: req.GetWorker()})
		at = len(g.GetWorkers()) - 1
	}

	w := g.GetWorkers()[at]
	if w.GetToken() != 0 {
		g.follow(w, token, req.GetLease())
		return answer, nil
	}

	if w.GetAwayUntilMs() != 0 {
		tx.CancelWakeAt(w.GetAwayUntilMs(), awayTimer(g.name, w.GetNumber()))
	}
	g.begin(w, token, req.GetLease())
	g.settle()
	return answer, nil
}

// follow registers a process as a worker's successor, and asks the worker to release all of its partitions.
func (g *group) follow(w *internalv1.WorkGroupWorker, token uint64, lease int64) {
	if w.GetNextToken() != 0 { // replace the earlier successor
		g.tx.DetachFromLease(w.GetNextLease(), workerName(g.name, w.GetNextToken()))
		g.dismiss(w.GetNextToken())
	}
	w.NextToken, w.NextLease = token, lease
	g.turned[w.GetNumber()] = true
	for p, owner := range g.GetOwners() {
		if owner == w.GetNumber() {
			g.ask(p)
		}
	}
	g.pass(w)
	g.settle()
}

// begin activates a worker, and gives it the partitions that were reserved for it.
func (g *group) begin(w *internalv1.WorkGroupWorker, token uint64, lease int64) {
	w.Token, w.Lease, w.SinceMs, w.AwayUntilMs = token, lease, g.tx.TimeMS(), 0
	g.turned[w.GetNumber()] = true
	for p, owner := range g.GetOwners() {
		if owner == w.GetNumber() {
			g.own(p, w)
		}
	}
	g.expectProgress(token)
}

// pass replaces a worker with its successor, provided that the worker has released all of its partitions.
func (g *group) pass(w *internalv1.WorkGroupWorker) {
	for p, owner := range g.GetOwners() {
		if owner == w.GetNumber() && g.GetTokens()[p] != 0 {
			return
		}
	}
	g.tx.DetachFromLease(w.GetLease(), workerName(g.name, w.GetToken()))
	g.succeed(w)
}

// succeed replaces a worker with its successor. The caller must already have detached the worker from its lease.
func (g *group) succeed(w *internalv1.WorkGroupWorker) {
	g.dismiss(w.GetToken())
	token, lease := w.GetNextToken(), w.GetNextLease()
	w.NextToken, w.NextLease = 0, 0
	g.begin(w, token, lease)
}

// dismiss deletes the progress row of a worker's token, and signals the worker that the token is no longer valid.
func (g *group) dismiss(token uint64) {
	g.tx.Signal(workerName(g.name, token))
	g.tx.DeleteRow(progressKey(g.name, token))
}

func release(tx procedure.Tx, req *flotillav1.ReleasePartitionsRequest) (*flotillav1.ReleasePartitionsResponse, error) {
	g, w, err := openWorker(tx, req.GetName(), req.GetToken())
	if err != nil {
		return nil, err
	}
	g.release(w, req.GetPartitionTokens())
	g.settle()
	return &flotillav1.ReleasePartitionsResponse{}, nil
}

// release takes the partitions with these tokens from a worker.
func (g *group) release(w *internalv1.WorkGroupWorker, tokens []uint64) {
	released := make(map[uint64]bool, len(tokens))
	for _, token := range tokens {
		released[token] = true
	}
	for p, token := range g.GetTokens() {
		if token == 0 || g.GetOwners()[p] != w.GetNumber() || !released[token] {
			continue
		}
		g.take(p)
		if w.GetNextToken() == 0 {
			g.Owners[p] = 0
		}
	}
	if w.GetNextToken() != 0 {
		g.pass(w)
	}
}

// openWorker opens a group, and finds the active worker with the given token.
func openWorker(tx procedure.Tx, name string, token uint64) (*group, *internalv1.WorkGroupWorker, error) {
	g := open(tx, name)
	if g == nil {
		return nil, nil, ErrNoWorker
	}
	w, next := withToken(g.WorkGroupState, token)
	if w == nil || next {
		return nil, nil, ErrNoWorker
	}
	return g, w, nil
}

func leave(tx procedure.Tx, req *flotillav1.LeaveWorkGroupRequest) (*flotillav1.LeaveWorkGroupResponse, error) {
	g := open(tx, req.GetName())
	if g == nil {
		return &flotillav1.LeaveWorkGroupResponse{}, nil
	}
	w, next := withToken(g.WorkGroupState, req.GetToken())
	switch {
	case w == nil:
		return &flotillav1.LeaveWorkGroupResponse{}, nil
	case next:
		tx.DetachFromLease(w.GetNextLease(), workerName(g.name, req.GetToken()))
	default:
		tx.DetachFromLease(w.GetLease(), workerName(g.name, req.GetToken()))
	}
	g.end(w, next, req.GetForGood())
	return &flotillav1.LeaveWorkGroupResponse{}, nil
}

// end removes either a worker or the successor that is waiting to replace it. The caller must already have detached it from
// its lease. A worker that leaves for good gets no grace period in which to return.
func (g *group) end(w *internalv1.WorkGroupWorker, next, forGood bool) {
	g.drop(w, next, forGood)
	g.settle()
}

// drop is like end, but does not rebalance or store the group.
func (g *group) drop(w *internalv1.WorkGroupWorker, next, forGood bool) {
	switch grace := uint64(g.GetSettings().GetGrace().AsDuration().Milliseconds()); {
	case next:
		g.dismiss(w.GetNextToken())
		w.NextToken, w.NextLease = 0, 0
		for p, owner := range g.GetOwners() { // free the partitions that were reserved for the successor
			if owner == w.GetNumber() && g.GetTokens()[p] == 0 {
				g.Owners[p] = 0
			}
		}
	case w.GetNextToken() != 0:
		g.takeAll(w, false)
		g.succeed(w)
	case grace == 0 || forGood:
		g.dismiss(w.GetToken())
		g.takeAll(w, true)
		g.remove(w)
	default:
		g.reserve(w, grace)
	}
}

// reserve invalidates a worker's tokens, and keeps its partitions for a grace period in milliseconds, in case it joins again.
func (g *group) reserve(w *internalv1.WorkGroupWorker, grace uint64) {
	g.dismiss(w.GetToken())
	g.takeAll(w, false)
	w.Token, w.Lease, w.SinceMs, w.AwayUntilMs = 0, 0, g.tx.TimeMS(), g.tx.ClockMS()+grace
	g.tx.WakeAt(w.GetAwayUntilMs(), awayTimer(g.name, w.GetNumber()))
}
