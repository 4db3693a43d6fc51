// Package chaos kills real nodes at random times. It checks for lost or duplicated writes, rejected writes that
// took effect, and decreasing revisions.
//
// kill -9 keeps the page cache. TestDiskFaults also drops it, and fails, stalls, fills and damages the disks.
package chaos
