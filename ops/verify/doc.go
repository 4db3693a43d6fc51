// Package verify checks that a cluster keeps its promises: callers use each primitive at once, write down what they are told, and
// that is held to a model. `flotilla verify` does so with a cluster as it is (run.go), and tests/linear while it breaks the nodes.
//
// Each primitive is a Part (part.go), whose callers are a crew:
//
//	keys              keys.go, callers.go; the model is model.go, and settle.go finds out what became of writes
//	watches           watching.go, and the package watches
//	leases            leases.go
//	locks, elections  contention*.go, asking.go; the model is line.go, with identify.go
//	queues            queueing.go, limiting.go
//	services          discovering.go
//	configuration     publishing.go
//	work groups       sharing.go
//
// For keys, locks and elections porcupine looks for one order of all calls, in which each takes effect between its start
// and its end (linearize.go). A write whose outcome is not known may have happened at any time after its start. Writes that were
// surely not applied, and reads that failed, say nothing and are left out.
//
// V1: Only what no outage and no delay can explain is a violation. What fails or does not come to an end makes a part inconclusive.
//
// V2: A part passes only if it came to its end, enough calls succeeded, and all of its history was checked.
package verify
