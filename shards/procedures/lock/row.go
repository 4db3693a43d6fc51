package lock

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A held lock has these rows:
//
//	1 | name                       -> internal.v1.LockLine
//	2 | name | 0xff | token (8 B)  -> internal.v1.LockClaim
//
// A lock's claims are sorted by token. Without its first byte, a claim's key also serves as the name of the claim's lease
// attachment and of its signal. That name starts with the lock's name, so that permissions on lock names apply to it.
const (
	queueRows = 1
	claimRows = 2
)

func queueKey(name string) []byte {
	return append(append(make([]byte, 0, 1+len(name)), queueRows), name...)
}

func claimKey(name string, token uint64) []byte {
	return procedure.NumberedKey(claimRows, name, token, 0)
}

// attachmentName returns the name under which a claim is attached to its lease. The claim's signal and its timer use the same name.
func attachmentName(name string, token uint64) []byte { return claimKey(name, token)[1:] }

// readQueue returns a lock's wait queue, or nil if it is free.
func readQueue(rows procedure.Reader, name string) *internalv1.LockLine {
	return procedure.ReadRow[internalv1.LockLine](rows, queueKey(name))
}

// readClaim returns a claim, or nil if it does not exist.
func readClaim(rows procedure.Reader, name string, token uint64) *internalv1.LockClaim {
	return procedure.ReadRow[internalv1.LockClaim](rows, claimKey(name, token))
}
