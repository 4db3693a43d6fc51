// Package config is configuration documents by name: their versions, who is served which, and how a
// new one is rolled out. It is a procedure of the state machine, and pure.
//
//	D1: versions are numbered one after the other, and never change. A rewind leaves a gap.
//	D2: a caller is served the same version for as long as neither the document nor its rollout
//	    changes, and raising the percentage of a rollout takes it from nobody.
//	D3: a document is checked against its schema before it is written to
//	    the log: see package document.
//	D4: the newest versions are kept, up to a number and a size, and always the one that is served.
//	D5: a new document begins above the versions of all that were deleted in its namespace, so that nobody
//	    takes it for one of them. One row is enough for that.
package config
