package fair

// Fits reports whether a tenant that holds a part of a budget may have more of it. used is how much
// all tenants hold together:
//
//	F3: a tenant that holds something gets more only if it then holds no more than
//	    tenantMax, and no more than its Share of what is left free then. One that
//	    holds nothing gets what is no more than half of what is free.
func Fits(held, more, used, tenantMax, capacity int) bool {
	if held == 0 {
		return 2*more <= capacity-used+1
	}
	return held+more <= min(tenantMax, Share(capacity-used-more, capacity))
}

// A Budget is a limited resource that tenants K borrow from. F3 applies to tenants, and F4 to the platform.
// An unused budget grants a request of any size. The caller must synchronize access.
type Budget[K comparable] struct {
	max, tenantMax int
	platform       K
	used           int
	// held has those that hold something.
	held map[K]int
}

// NewBudget makes an empty budget of size most. A tenant may hold a quarter of it, which
// is about what Share leaves to a lone one. The platform may hold as much, in addition.
func NewBudget[K comparable](most int, platform K) *Budget[K] {
	return &Budget[K]{max: most, tenantMax: max(1, most/4), platform: platform, held: make(map[K]int)}
}

// Fits reports whether a tenant may take more.
func (r *Budget[K]) Fits(key K, more int) bool {
	held := r.held[key]
	switch {
	case r.used == 0 || held == 0 && key == r.platform:
		return true
	case key == r.platform:
		return held+more <= r.tenantMax
	default:
		return Fits(held, more, r.used, r.tenantMax, r.max)
	}
}

// Take counts what a tenant takes, which must be positive.
func (r *Budget[K]) Take(key K, n int) {
	r.used += n
	r.held[key] += n
}

// GiveBack counts what a tenant took and gives back.
func (r *Budget[K]) GiveBack(key K, n int) {
	r.used -= n
	if left := r.held[key] - n; left > 0 {
		r.held[key] = left
	} else {
		delete(r.held, key)
	}
}

// Used is how much is held of the budget.
func (r *Budget[K]) Used() int { return r.used }
