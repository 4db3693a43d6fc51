package workgroup

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// originalSettings is the number of the last field of WorkGroupSettings that every client knows. See procedure.MergeSettings.
const originalSettings = 3

func set(tx procedure.Tx, req *flotillav1.SetWorkGroupRequest) (*flotillav1.SetWorkGroupResponse, error) {
	g := open(tx, req.GetName())
	if g == nil {
		g = newGroup(tx, req.GetName(), &internalv1.WorkGroupState{})
	}
	wanted := procedure.MergeSettings(tx, g.GetSettings(), req.GetSettings(), req.GetUpdateFields(), originalSettings)
	if !proto.Equal(g.GetSettings(), wanted) {
		g.Settings = wanted
		g.notifyAll()
	}
	g.settle()
	return &flotillav1.SetWorkGroupResponse{}, nil
}

func remove(tx procedure.Tx, req *flotillav1.DeleteWorkGroupRequest) (*flotillav1.DeleteWorkGroupResponse, error) {
	g := open(tx, req.GetName())
	if g == nil {
		return &flotillav1.DeleteWorkGroupResponse{}, nil
	}
	g.dismissAll()
	tx.DeleteRow(stateKey(g.name))
	return &flotillav1.DeleteWorkGroupResponse{Deleted: true}, nil
}

// dismissAll deletes the rows, lease attachments and timers of all workers. The caller must delete or replace the state row.
func (g *group) dismissAll() {
	for _, w := range g.GetWorkers() {
		g.takeAll(w, true)
		if w.GetAwayUntilMs() != 0 {
			g.tx.CancelWakeAt(w.GetAwayUntilMs(), awayTimer(g.name, w.GetNumber()))
		}
		for _, one := range []struct {
			token uint64
			lease int64
		}{{w.GetToken(), w.GetLease()}, {w.GetNextToken(), w.GetNextLease()}} {
			if one.token == 0 {
				continue
			}
			g.tx.DetachFromLease(one.lease, workerName(g.name, one.token))
			g.dismiss(one.token)
		}
	}
}

// assignment returns a worker's partitions. It reports the response as ready if the assignment's version differs from the
// version that the caller knows. Otherwise, the caller keeps waiting.
func assignment(rows procedure.Rows, req *flotillav1.AwaitAssignmentRequest) (answer *flotillav1.AwaitAssignmentResponse, ready bool, err error) {
	state := readState(rows, req.GetName())
	w, next := withToken(state, req.GetToken())
	if w == nil || expired(rows, req.GetName(), req.GetToken()) {
		return nil, false, ErrNoWorker
	}
	answer = &flotillav1.AwaitAssignmentResponse{Settings: state.GetSettings()}
	if !next { // a waiting successor has no assignment yet
		answer.Version = w.GetVersion()
	}
	if req.KnownVersion != nil && req.GetKnownVersion() == answer.GetVersion() {
		return answer, false, nil
	}
	if !next {
		answer.Partitions, answer.Replaced = partitionsOf(state, w), w.GetNextToken() != 0
	}
	return answer, true, nil
}

func partitionsOf(state *internalv1.WorkGroupState, w *internalv1.WorkGroupWorker) (partitions []*flotillav1.Partition) {
	for p, owner := range state.GetOwners() {
		if owner == w.GetNumber() {
			partitions = append(partitions, &flotillav1.Partition{Number: uint32(p), Token: state.GetTokens()[p], Release: state.GetAsked()[p]})
		}
	}
	return partitions
}

func get(rows procedure.Rows, req *flotillav1.GetWorkGroupRequest) (*flotillav1.GetWorkGroupResponse, error) {
	state := readState(rows, req.GetName())
	answer := &flotillav1.GetWorkGroupResponse{Settings: state.GetSettings()}
	for _, w := range state.GetWorkers() {
		answer.Workers = append(answer.Workers, &flotillav1.Worker{
			Name: w.GetName(), Token: w.GetToken(), Lease: w.GetLease(), Since: procedure.Time(w.GetSinceMs()), Away: w.GetToken() == 0,
			Replaced: w.GetNextToken() != 0, Partitions: partitionsOf(state, w),
		})
	}
	for p, owner := range state.GetOwners() {
		if owner == 0 && uint32(p) < state.GetSettings().GetPartitions() {
			answer.Free = append(answer.Free, uint32(p))
		}
	}
	return answer, nil
}

func list(rows procedure.Rows, req *flotillav1.ListWorkGroupsRequest) (*flotillav1.ListWorkGroupsResponse, error) {
	groups, more := procedure.ReadPage[internalv1.WorkGroupState](rows, stateRows, req, listMax)
	response := &flotillav1.ListWorkGroupsResponse{More: more}
	for _, g := range groups {
		info := &flotillav1.WorkGroupInfo{Name: g.Name, Settings: g.Row.GetSettings()}
		for _, w := range g.Row.GetWorkers() {
			if w.GetToken() != 0 {
				info.Workers++
			}
		}
		response.Groups = append(response.Groups, info)
	}
	return response, nil
}
