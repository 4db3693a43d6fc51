// Package mvcctest provides test doubles for package mvcc: an in-memory store that strictly enforces the storage
// contract, and hooks with named leases and locks. Only tests may use it.
package mvcctest
