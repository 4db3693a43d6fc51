package workgroup

import (
	"encoding/binary"
	"strconv"
	"strings"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A work group has these rows:
//
//	1 | name                           -> internal.v1.WorkGroupState
//	2 | name | 0xff | partition (4 B)  -> internal.v1.WorkGroupPartition, while the partition has a valid token
//	3 | name | 0xff | token (8 B)      -> internal.v1.WorkGroupProgress of a worker that must report progress
//	4 | name | 0xff | token (8 B)      -> nothing; marks a worker as expired: see lease.go
//
// With the partition rows, the fencing token of a write can be checked without reading the state row, which may be large. A
// worker is attached to its lease under the name "name | 0xff | token". The same name identifies the worker's signal, and is part
// of the name of its progress timer.
const (
	stateRows     = 1
	partitionRows = 2
	progressRows  = 3
	expiredRows   = 4
)

func stateKey(name string) []byte { return append([]byte{stateRows}, name...) }

func partitionKey(name string, number uint32) []byte {
	key := make([]byte, 0, 2+len(name)+4)
	return binary.BigEndian.AppendUint32(append(append(append(key, partitionRows), name...), procedure.NameEnd), number)
}

func progressKey(name string, token uint64) []byte {
	return procedure.NumberedKey(progressRows, name, token, 0)
}

func expiredKey(name string, token uint64) []byte {
	return procedure.NumberedKey(expiredRows, name, token, 0)
}

// workerName returns the name of a worker's lease attachment and signal.
func workerName(group string, token uint64) []byte {
	return procedure.NumberedKey(0, group, token, 0)[1:]
}

// readState returns a work group's stored state, or nil if the group does not exist.
func readState(rows procedure.Reader, name string) *internalv1.WorkGroupState {
	state := procedure.ReadRow[internalv1.WorkGroupState](rows, stateKey(name))
	charge(rows, state)
	return state
}

// charge counts the work of decoding a group, or of rebalancing and encoding it.
func charge(rows procedure.Reader, state *internalv1.WorkGroupState) {
	const workersPerUnit, partitionsPerUnit = 4, 64
	rows.Charge(len(state.GetWorkers())/workersPerUnit + len(state.GetOwners())/partitionsPerUnit)
}

// checkFence returns mvcc.ErrFencingTokenStale unless the token belongs to a partition's current owner. The fence names the
// partition as GROUP/NUMBER.
func checkFence(rows procedure.Reader, f *flotillav1.Fence) error {
	slash := strings.LastIndexByte(f.GetLock(), '/')
	if slash < 0 || slash > nameBytesMax {
		return mvcc.ErrFencingTokenStale
	}
	number, err := strconv.ParseUint(f.GetLock()[slash+1:], 10, 32)
	if err != nil {
		return mvcc.ErrFencingTokenStale
	}
	owner := procedure.ReadRow[internalv1.WorkGroupPartition](rows, partitionKey(f.GetLock()[:slash], uint32(number)))
	if owner.GetToken() == 0 || owner.GetToken() != f.GetToken() || ownerExpired(rows, f.GetLock()[:slash], number) {
		return mvcc.ErrFencingTokenStale
	}
	return nil
}
