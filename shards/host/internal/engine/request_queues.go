package engine

import _ "unsafe" // for go:linkname

// requestQueueLength limits the proposals, and the ReadIndex requests, that wait for a replica's next step. The host
// batches both, so only a few wait at a time. A full queue rejects a request with dragonboat.ErrSystemBusy.
const requestQueueLength = 128

// By default, dragonboat allocates 400 KB per replica for these queues. It reads their lengths only from a file in the
// working directory. If it renames the variables, the defaults apply, and TestRequestQueuesAreLinked fails.
//
//nolint:gochecknoglobals // they belong to dragonboat
var (
	//go:linkname proposalQueueLength github.com/lni/dragonboat/v4.incomingProposalsMaxLen
	proposalQueueLength uint64
	//go:linkname readQueueLength github.com/lni/dragonboat/v4.incomingReadIndexMaxLen
	readQueueLength uint64
)

//nolint:gochecknoinits // running engines read the variables without a lock
func init() {
	proposalQueueLength = min(proposalQueueLength, requestQueueLength)
	readQueueLength = min(readQueueLength, requestQueueLength)
}
