// Package config implements versioned configuration documents and their rollouts. It is a pure procedure of the
// state machine.
//
//	D1: versions are immutable and numbered consecutively. A rewind leaves a gap.
//	D2: a client gets the same version until the document or its rollout changes. Raising a rollout's percentage
//	    never removes a client from it.
//	D3: a document is validated against its schema before it enters the log. See package document.
//	D4: the latest versions are kept, up to a count and a size. The served version is always kept.
//	D5: a new document's versions start above those of all deleted documents in its namespace, so that clients
//	    cannot confuse them. This requires only one row.
package config
