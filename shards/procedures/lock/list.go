package lock

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// waitersListedMax limits the waiters listed per lock.
const waitersListedMax = 100

func lockProto(name string, l *internalv1.LockLine) *flotillav1.Lock {
	return &flotillav1.Lock{
		Name: name, Permits: l.GetPermits(), Election: l.GetElection(), HolderCount: l.GetHolders(), WaiterCount: l.GetWaiters(),
	}
}

func get(rows procedure.Rows, req *flotillav1.GetLockRequest) (*flotillav1.GetLockResponse, error) {
	l := readQueue(rows, req.GetName())
	if l == nil {
		return &flotillav1.GetLockResponse{}, nil
	}
	info := lockProto(req.GetName(), l)
	// Claims are sorted in queue order, so holders come first.
	for key, value := range rows.Visit(claimKey(req.GetName(), 0), claimKey(req.GetName(), 1<<64-1)) {
		_, token, _ := procedure.SplitNumbered(key[1:])
		c := procedure.DecodeRow[internalv1.LockClaim](value)
		if c.GetHolds() {
			info.Holders = append(info.Holders, claimProto(l, token, c))
		} else {
			info.Waiters = append(info.Waiters, claimProto(l, token, c))
		}
		if len(info.GetWaiters()) == waitersListedMax {
			break
		}
	}
	return &flotillav1.GetLockResponse{Lock: info}, nil
}

func list(rows procedure.Rows, req *flotillav1.ListLocksRequest) (*flotillav1.ListLocksResponse, error) {
	lines, more := procedure.ReadPage[internalv1.LockLine](rows, queueRows, req, listMax)
	response := &flotillav1.ListLocksResponse{More: more}
	for _, l := range lines {
		info, first := lockProto(l.Name, l.Row), l.Row.GetFirst()
		info.Holders = []*flotillav1.LockClaim{claimProto(l.Row, first, readClaim(rows, l.Name, first))}
		response.Locks = append(response.Locks, info)
	}
	return response, nil
}
