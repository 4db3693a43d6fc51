package flotilla

// LeaseOf returns the lease of a registration.
func LeaseOf(r *Registration) *Lease {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lease
}
