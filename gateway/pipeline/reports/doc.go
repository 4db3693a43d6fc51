// Package reports keeps the configuration watchers of a node in memory, to show who uses a version and who rejected it. It writes
// nothing.
//
//	route → Tracker.Begin → Wait.End or Wait.Cancel
//	GetConfigStatus → Tracker.Status → ListWatchers on every node → count each watcher once
//
// A report is part of a watcher's wait, so it returns by itself after a failover or a restart. Between two waits, the watcher is
// remembered for a time that depends on how the last wait ended:
//
//	the watcher canceled it, or disconnected    for cancelGrace, since canceling is also how a report is changed
//	it timed out or failed                      for responseGrace
//	it returned a change                        for responseGrace, and then as lost if the watcher sends reports
//	it was canceled before a change's report    likewise, since a watcher can wait again while it applies the change
//	the watcher said that it has stopped        not at all, except for the rejections that it reported then
//
// Lost watchers and the rejections of stopped watchers are kept for retention.
//
//	REP1: only a watcher's own report confirms a version. That the version was sent does not.
//	REP2: a watcher with an ID is counted once, by its latest wait on any node. A watcher without an ID replaces an idle watcher of
//	      the same node that has the same documents, subject and labels.
//	REP3: each tenant has a share of the memory. If a watcher does not fit, its wait still works, and the status says that the node's
//	      counts are incomplete.
package reports
