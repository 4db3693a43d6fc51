package lock

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// The rows of a lock that somebody holds:
//
//	1 | name                       -> internal.v1.LockLine
//	2 | name | 0xff | token (8 B)  -> internal.v1.LockClaim
//
// Claims are in the order of their tokens. A claim hangs on its lease, and is signalled, by its key without the first byte: it begins with
// the lock's name, by which permissions go.
const (
	queueRows = 1
	claimRows = 2
)

func queueKey(name string) []byte { return append([]byte{queueRows}, name...) }

func claimKey(name string, token uint64) []byte {
	return procedure.NumberedKey(claimRows, name, token, 0)
}

// hungName is what a claim is to its lease.
func hungName(name string, token uint64) []byte { return claimKey(name, token)[1:] }

// readQueue returns a lock's wait queue, or nil if it is free.
func readQueue(rows procedure.Reader, name string) *internalv1.LockLine {
	return procedure.ReadRow[internalv1.LockLine](rows, queueKey(name))
}

// readClaim returns a claim, nil if there is none.
func readClaim(rows procedure.Reader, name string, token uint64) *internalv1.LockClaim {
	return procedure.ReadRow[internalv1.LockClaim](rows, claimKey(name, token))
}
