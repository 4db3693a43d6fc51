// Package model is the sequential specification of a namespace's key operations. It favors obvious correctness
// over speed: it stores a full map per revision, and scans every key for each request. It shares no code with
// the implementation.
//
// It has no size or cost limits, so it never returns TooLarge. It omits purging, which clients cannot observe.
package model
