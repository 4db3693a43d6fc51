// Package watches checks the watch guarantees, much as etcd's own tests do, under concurrent writes,
// transactions, deletes, compaction, kill -9 and reconnects:
//
//	ordered       revisions never decrease within a watch
//	unique        no event is delivered twice
//	atomic        the events of a revision arrive in one batch
//	reliable      no event is skipped between the start and end of a watch
//	resumable     a watch from the revision after a batch resumes exactly there
//	bookmarkable  no event arrives at or below a revision that was already reported
//	filtered      only the requested keys and event types are delivered
//	correct       versions, create revisions and previous values match the history
//	durable       every acknowledged write is delivered unchanged at its revision
//
// check.go applies these rules to recorded events, and check_test.go injects a violation of each.
package watches
