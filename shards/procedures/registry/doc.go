// Package registry implements service discovery. It is a pure procedure of the state machine.
//
//	V1: every visible change to a service gives it a new version, and signals all its waiters.
//	V2: a token identifies each registration. A request for an ended registration never affects a successor with
//	    the same ID.
//	V3: all instances of a service fit in one response.
//	V4: when a registration ends for any reason, its waiters are signaled.
//	V5: a version that is in a service's change log is followed there by every instance that has changed since.
//
// An instance is normally removed when its lease ends. A service can instead be configured to keep its instances during a mass
// failure. An instance whose lease ends is then hidden, but remembered for a minute. If enough other instances fail during that
// time, they are all listed again and marked as doubtful.
package registry
