package harness

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
)

const (
	// RangeKeys is how many keys the range workload reads at once by default.
	RangeKeys = 100
	// swapKeys bounds the keys that a caller of the txn workload writes.
	swapKeys = 16
	// ValuePoolBytes is the size of the random pool that values are sliced from. It is large enough to defeat compression and deduplication.
	ValuePoolBytes = 1 << 20
)

// Workload is one kind of operation.
type Workload struct {
	Name string
	// prepare is optional setup, which is not measured.
	prepare func(ctx context.Context, c *Caller) error
	// Op runs one operation, and fails if the response is incorrect.
	Op func(ctx context.Context, c *Caller) error
	// finish is optional cleanup, which is not measured.
	finish func(ctx context.Context, c *Caller) error
	// onlyNamed excludes the workload from the default set.
	onlyNamed bool
}

func workloads() []Workload {
	return []Workload{
		{Name: "put", Op: PutOp},
		{Name: "get", Op: getOp},
		{Name: "get-serializable", Op: getSerializableOp},
		{Name: "put-get", Op: putGetOp},
		{Name: "range", Op: rangeOp},
		{Name: "txn", prepare: prepareSwap, Op: swapOp},
		{Name: "load", Op: loadOp, onlyNamed: true},
		{Name: "lock", prepare: holdLease, Op: lockOp, finish: endLease, onlyNamed: true},
		{Name: "lock-one", prepare: holdLease, Op: lockOneOp, finish: endLease, onlyNamed: true},
	}
}

// WorkloadNames lists the default workloads, or the others if onlyNamed is set.
func WorkloadNames(onlyNamed bool) string {
	var names []string
	for _, w := range workloads() {
		if w.onlyNamed == onlyNamed {
			names = append(names, w.Name)
		}
	}
	return strings.Join(names, ",")
}

// Caller holds the state of one load-generating goroutine. It is not safe for concurrent use.
type Caller struct {
	id      int
	callers int
	target  Target
	data    Data
	rng     *rand.Rand
	// created counts the keys that this side's callers have appended after the preloaded keys.
	created *atomic.Int64
	// ranks generates Zipf-distributed numbers, and ranked is their exclusive upper bound.
	ranks  *rand.Zipf
	ranked int
	// swaps lists the keys that this caller updates with compare-and-swap, and their last known revisions.
	swaps []swap
	// loads is the number of transactions that this caller has sent to insert new keys.
	loads int
	// lease holds the caller's locks.
	lease HeldLease
	// ownToken and oneToken are the last fencing tokens of the caller's own lock and of the shared lock.
	ownToken, oneToken *atomic.Uint64

	sample
}

type swap struct {
	key      string
	revision uint64
}

// NewCallers creates callers that share the side's clients. Both sides get the same sequence of keys.
func NewCallers(s *Side, d Data, n int) []*Caller {
	callers := make([]*Caller, n)
	var oneToken atomic.Uint64
	for id := range callers {
		callers[id] = &Caller{
			id: id, callers: n, target: s.Client(id), data: d, rng: rand.New(rand.NewPCG(uint64(n), uint64(id))),
			created: &s.created, ownToken: new(atomic.Uint64), oneToken: &oneToken,
		}
	}
	return callers
}

// AnyKey picks a key from the whole key space.
func (c *Caller) AnyKey() string { return KeyName(c.oneOf(c.keysThere())) }

// ownKey picks a key from this caller's share, which does not overlap with that of any other caller.
func (c *Caller) ownKey() string {
	if c.grows() {
		return c.newKey()
	}
	return KeyName(c.id + c.callers*c.oneOf(c.data.Keys/c.callers))
}

// Value returns a random value to write.
func (c *Caller) Value() []byte { return c.data.value(c.rng) }

// PutOp is the operation of the put workload.
func PutOp(ctx context.Context, c *Caller) error {
	key := c.AnyKey
	if c.grows() {
		key = c.newKey
	}
	_, err := c.target.Put(ctx, key(), c.Value())
	return err
}

func getOp(ctx context.Context, c *Caller) error { return get(ctx, c, false) }

func getSerializableOp(ctx context.Context, c *Caller) error { return get(ctx, c, true) }

func get(ctx context.Context, c *Caller, serializable bool) error {
	key := c.AnyKey()
	got, err := c.target.Get(ctx, key, serializable)
	if err != nil {
		return err
	}
	if got.Bytes != c.data.ValueBytes {
		return fmt.Errorf("key %s has a value of %d bytes, not %d", key, got.Bytes, c.data.ValueBytes)
	}
	return nil
}

// putGetOp is a put followed by a linearizable read that must see it. The pair counts as one operation.
func putGetOp(ctx context.Context, c *Caller) error {
	key := c.ownKey()
	revision, err := c.target.Put(ctx, key, c.Value())
	if err != nil {
		return err
	}
	got, err := c.target.Get(ctx, key, false)
	if err != nil {
		return err
	}
	if got.Revision != revision {
		return fmt.Errorf("key %s was put at revision %d, but read at %d", key, revision, got.Revision)
	}
	return nil
}

func rangeOp(ctx context.Context, c *Caller) error {
	first := c.oneOf(c.keysThere() - c.data.RangeKeys + 1)
	n, err := c.target.Range(ctx, KeyName(first), KeyName(first+c.data.RangeKeys))
	if err != nil {
		return err
	}
	if n != c.data.RangeKeys {
		return fmt.Errorf("the range from %s has %d keys, not %d", KeyName(first), n, c.data.RangeKeys)
	}
	return nil
}

func prepareSwap(ctx context.Context, c *Caller) error {
	c.swaps = nil
	if c.grows() {
		return nil
	}
	ownKeys := c.data.Keys / c.callers
	n := min(swapKeys, ownKeys)
	for i := range n {
		// Spread the chosen keys over the whole key space, as the other workloads do.
		own := i * ownKeys / n
		key := KeyName(c.id + c.callers*own)
		got, err := c.target.Get(ctx, key, false)
		if err != nil {
			return err
		}
		c.swaps = append(c.swaps, swap{key, got.Revision})
	}
	return nil
}

func swapOp(ctx context.Context, c *Caller) error {
	if c.grows() {
		_, err := c.target.Swap(ctx, c.newKey(), c.Value(), 0)
		return err
	}
	s := &c.swaps[c.oneOf(len(c.swaps))]
	revision, err := c.target.Swap(ctx, s.key, c.Value(), s.revision)
	if err != nil {
		return err
	}
	s.revision = revision
	return nil
}

// loadOp inserts new keys in one transaction.
func loadOp(ctx context.Context, c *Caller) error {
	first := (c.loads*c.callers + c.id) * FillKeys
	c.loads++
	pairs := make([]Pair, FillKeys)
	for i := range pairs {
		pairs[i] = Pair{"load-" + strconv.Itoa(c.callers) + "/" + KeyName(first+i), c.Value()}
	}
	return c.target.Fill(ctx, pairs)
}

// Data describes the keys and values that a benchmark run uses.
type Data struct {
	Keys       int
	ValueBytes int
	Pool       []byte
	Spread     Spread
	// RangeKeys is how many keys the range workload reads at once.
	RangeKeys int
}

// NewData describes the keys and values of a load.
func NewData(keys, valueBytes int) Data {
	pool := make([]byte, ValuePoolBytes+valueBytes)
	rng := rand.NewChaCha8([32]byte{})
	_, _ = rng.Read(pool) // never fails
	return Data{Keys: keys, ValueBytes: valueBytes, Pool: pool, Spread: SpreadEven, RangeKeys: RangeKeys}
}

// value returns a random value, which must not be modified.
func (d Data) value(rng *rand.Rand) []byte {
	start := rng.IntN(ValuePoolBytes)
	return d.Pool[start : start+d.ValueBytes : start+d.ValueBytes]
}

// KeyName returns the ith key. Keys sort in numeric order.
func KeyName(i int) string {
	const prefix, digits = "bench/", 10
	name := make([]byte, 0, len(prefix)+digits)
	name = append(name, prefix...)
	number := strconv.Itoa(i)
	for range digits - len(number) {
		name = append(name, '0')
	}
	return string(append(name, number...))
}

// RandomBytes returns n random bytes.
func RandomBytes(n int) []byte {
	value := make([]byte, n)
	for i := range value {
		value[i] = byte(rand.Uint32())
	}
	return value
}
