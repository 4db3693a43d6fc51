package fair

// Room is the former name of Budget.
//
// Deprecated: Use Budget.
type Room[K comparable] = Budget[K]

// NewRoom is the former name of NewBudget.
//
// Deprecated: Use NewBudget.
func NewRoom[K comparable](most int, platform K) *Budget[K] { return NewBudget(most, platform) }
