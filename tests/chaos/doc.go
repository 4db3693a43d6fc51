// Package chaos kills a real node at random moments and looks for what a crash
// could break: a write that was acknowledged and is gone, a write that
// happened twice, a refused write that happened, a revision that goes back.
//
// kill -9 keeps the page cache. TestDiskFaults also drops it, and fails, stalls, fills and damages the disks.
package chaos
