package harness

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// Spread is how the load is spread over the keys: the values of -spread.
type Spread string

const (
	// SpreadEven has each key called as often as any other.
	SpreadEven Spread = "even"
	// spreadSkewed has few keys get most of the calls. They are scattered over all.
	spreadSkewed Spread = "skewed"
	// spreadGrowing has writes create keys behind the last one, and reads mostly
	// ask for the newest.
	spreadGrowing Spread = "growing"
)

func spreads() []string {
	return []string{string(SpreadEven), string(spreadSkewed), string(spreadGrowing)}
}

// String implements flag.Value.
func (s *Spread) String() string { return string(*s) }

// Set implements flag.Value.
func (s *Spread) Set(text string) error {
	if !slices.Contains(spreads(), text) {
		return fmt.Errorf("it must be one of %s", strings.Join(spreads(), ", "))
	}
	*s = Spread(text)
	return nil
}

const (
	// The n-th most popular key gets a share of the calls that is proportional to
	// 1/n^popularity: of 100,000 keys the first gets 9 % of them, and 200 get half.
	popularity = 1.01
	// scatter is a prime above any number of keys, so that its multiples, modulo
	// that number, are all the keys, and neighbours are far from each other.
	scatter = 2_654_435_761
)

// oneOf is a number below n, chosen as the load is spread over keys: the last ones are
// the newest.
func (c *Caller) oneOf(n int) int {
	switch c.data.Spread {
	case spreadSkewed:
		return (c.rank(n) + 1) * scatter % n
	case spreadGrowing:
		return n - 1 - c.rank(n)
	default:
		return c.rng.IntN(n)
	}
}

// rank is a number below n, mostly a small one.
func (c *Caller) rank(n int) int {
	if c.ranked != n {
		c.ranks, c.ranked = rand.NewZipf(c.rng, popularity, 1, uint64(n-1)), n
	}
	return min(int(c.ranks.Uint64()), n-1) // rounding may take it to n
}

// keysThere is how many keys there are, while none is being created.
func (c *Caller) keysThere() int { return c.data.Keys + int(c.created.Load()) }

// newKey is the key behind the last one.
func (c *Caller) newKey() string { return KeyName(c.data.Keys + int(c.created.Add(1)) - 1) }

// grows is whether writes create keys.
func (c *Caller) grows() bool { return c.data.Spread == spreadGrowing }
