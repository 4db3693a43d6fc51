package mvcc

import "github.com/flotillakv/flotilla/tenancy"

// Quota limits the size of a namespace. A limit of 0 means unlimited. A write is rejected if it increases a quantity and the
// result exceeds the limit. A limit can therefore be set below the current usage, and writes that do not increase the usage still
// succeed.
type Quota struct {
	// KeysMax limits State.Keys.
	KeysMax uint64
	// StoredBytesMax limits State.LiveBytes.
	StoredBytesMax uint64
	// NoGrowth, if set, rejects every write that increases State.Keys or State.LiveBytes.
	NoGrowth *tenancy.QuotaError
}

// Reached reports whether a namespace is at or above one of its limits.
func (q Quota) Reached(st *State) bool {
	return q.KeysMax > 0 && st.Keys >= q.KeysMax || q.StoredBytesMax > 0 && st.LiveBytes >= q.StoredBytesMax
}

// check returns a *tenancy.QuotaError if a change would exceed the quota.
func (q Quota) check(st *State, change counters) error {
	if exceeds(q.KeysMax, st.Keys, change.keys) {
		return &tenancy.QuotaError{Limit: "keys_max", Value: q.KeysMax}
	}
	if exceeds(q.StoredBytesMax, st.LiveBytes, change.bytes) {
		return &tenancy.QuotaError{Limit: "stored_bytes_max", Value: q.StoredBytesMax}
	}
	if q.NoGrowth != nil && (change.keys > 0 || change.bytes > 0) {
		return q.NoGrowth
	}
	return nil
}

// exceeds reports whether a change is an increase that ends above the limit.
func exceeds(bound, held uint64, change int64) bool {
	return bound > 0 && change > 0 && held+uint64(change) > bound
}
