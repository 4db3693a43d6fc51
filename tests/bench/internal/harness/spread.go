package harness

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// Spread is the key distribution that -spread selects.
type Spread string

const (
	// SpreadEven chooses keys uniformly.
	SpreadEven Spread = "even"
	// spreadSkewed sends most calls to a few hot keys, which are scattered over the key space.
	spreadSkewed Spread = "skewed"
	// spreadGrowing makes writes append new keys, and reads favor the newest keys.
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
	// scatter is a prime larger than any key count. Multiplying by it modulo the key count permutes the keys, and separates adjacent ranks.
	scatter = 2_654_435_761
)

// oneOf returns an index below n according to the key distribution. Higher indexes are newer.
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

// rank returns a Zipf-distributed number below n.
func (c *Caller) rank(n int) int {
	if c.ranked != n {
		c.ranks, c.ranked = rand.NewZipf(c.rng, popularity, 1, uint64(n-1)), n
	}
	return min(int(c.ranks.Uint64()), n-1) // rounding can produce n
}

// keysThere returns the number of keys. It is exact only while no key is being created.
func (c *Caller) keysThere() int { return c.data.Keys + int(c.created.Load()) }

// newKey returns the next unused key.
func (c *Caller) newKey() string { return KeyName(c.data.Keys + int(c.created.Add(1)) - 1) }

// grows reports whether writes create keys.
func (c *Caller) grows() bool { return c.data.Spread == spreadGrowing }
