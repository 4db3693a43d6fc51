// Package simulate runs the planner on a synthetic or recorded cluster, while nodes fail, recover, join and are
// drained. It is pure: the same cluster, events and random numbers give the same result.
//
// The simulation is event-driven. It plans only after a change or when a policy timeout expires, so idle time
// costs nothing.
//
// It does not model load, full disks, network congestion or election delays.
package simulate
