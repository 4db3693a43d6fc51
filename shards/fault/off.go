//go:build !faults

package fault

import "time"

// Now is the time.
func Now() time.Time { return time.Now() }

// StaleReads is whether linearizable reads are served without asking the leader.
func StaleReads() bool { return false }

// UnfencedPuts is whether puts are written as if they had no fence.
func UnfencedPuts() bool { return false }

// BeforeSync waits for as long as a sync of the disk is late.
func BeforeSync() {}

// BeforeEvent is called when a command changes a key in the store in a directory.
func BeforeEvent(string, []byte) error { return nil }
