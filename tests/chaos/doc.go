// Package chaos kills real nodes at random times. It checks for lost or duplicated writes, rejected writes that
// took effect, and decreasing revisions.
//
// kill -9 keeps the page cache, so TestDiskFaults also simulates power failures. It also simulates disks that fail, stall, fill
// up or corrupt data.
package chaos
