// Package verify checks a cluster's consistency guarantees. Concurrent clients record a history for each primitive,
// which is checked against a model. `flotilla verify` (run.go) uses a live cluster, and tests/linear injects faults.
//
// Each primitive is a Part (part.go), whose clients form a workerPool:
//
//	keys              keys.go, callers.go; the model is model.go, and settle.go resolves unknown outcomes
//	watches           watching.go, and the package watches
//	leases            leases.go
//	locks, elections  contention*.go, asking.go; the model is line.go, with identify.go
//	queues            queueing.go, limiting.go
//	services          discovering.go
//	configuration     publishing.go
//	work groups       sharing.go
//
// For keys, locks and elections, porcupine checks linearizability (linearize.go). A write with an unknown outcome may
// take effect at any time after it starts. Failed reads, and writes that were definitely not applied, are omitted.
//
// V1: a violation is a result that no outage or delay can explain. Errors and timeouts make a part inconclusive.
//
// V2: a part passes only if it finished, enough calls succeeded, and its whole history was checked.
package verify
