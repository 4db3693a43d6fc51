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
	// RangeKeys is how many keys the range workload reads at once.
	RangeKeys = 100
	// swapKeys bounds the keys that a caller of the txn workload writes.
	swapKeys = 16
	// ValuePoolBytes is the size of the random bytes that values are cut from:
	// enough that no server can compress them or keep one for many.
	ValuePoolBytes = 1 << 20
)

// Workload is one kind of operation.
type Workload struct {
	Name string
	// prepare does what op needs done before; not measured. It may be nil.
	prepare func(ctx context.Context, c *Caller) error
	// Op is one operation. It fails unless the answer is the right one.
	Op func(ctx context.Context, c *Caller) error
	// finish ends what prepare began; not measured. It may be nil.
	finish func(ctx context.Context, c *Caller) error
	// onlyNamed keeps it out of what is measured by default.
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

// WorkloadNames are those that are measured by default, or those that are not.
func WorkloadNames(onlyNamed bool) string {
	var names []string
	for _, w := range workloads() {
		if w.onlyNamed == onlyNamed {
			names = append(names, w.Name)
		}
	}
	return strings.Join(names, ",")
}

// Caller is one of the goroutines that call one of the servers, with what it
// needs to choose keys and values. Not safe for concurrent use.
type Caller struct {
	id      int
	callers int
	target  Target
	data    Data
	rng     *rand.Rand
	// created is how many keys the callers of this side have put behind the preloaded ones.
	created *atomic.Int64
	// ranks are the numbers below ranked, most often the small ones.
	ranks  *rand.Zipf
	ranked int
	// swaps are the keys that it may swap, with the revisions it knows.
	swaps []swap
	// loads is how many transactions of new keys it has made.
	loads int
	// lease is what it holds locks on.
	lease HeldLease
	// ownToken and oneToken are the last ones of its own lock, and of the one that
	// all callers share.
	ownToken, oneToken *atomic.Uint64

	sample
}

type swap struct {
	key      string
	revision uint64
}

// NewCallers makes callers that share the side's clients. Those of both sides
// choose the same keys.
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

// AnyKey is one of all keys.
func (c *Caller) AnyKey() string { return KeyName(c.oneOf(c.keysThere())) }

// ownKey is one of the keys that no other caller writes in workloads that write
// only such keys.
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
	if got.bytes != c.data.ValueBytes {
		return fmt.Errorf("key %s has a value of %d bytes, not %d", key, got.bytes, c.data.ValueBytes)
	}
	return nil
}

// putGetOp counts once: a put, and a linearizable read that must find it.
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
	first := c.oneOf(c.keysThere() - RangeKeys + 1)
	n, err := c.target.Range(ctx, KeyName(first), KeyName(first+RangeKeys))
	if err != nil {
		return err
	}
	if n != RangeKeys {
		return fmt.Errorf("the range from %s has %d keys, not %d", KeyName(first), n, RangeKeys)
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
		// Spread over all keys, as the load of the other workloads is.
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

// loadOp adds keys that are not there yet, in one transaction.
func loadOp(ctx context.Context, c *Caller) error {
	first := (c.loads*c.callers + c.id) * FillKeys
	c.loads++
	pairs := make([]Pair, FillKeys)
	for i := range pairs {
		pairs[i] = Pair{"load-" + strconv.Itoa(c.callers) + "/" + KeyName(first+i), c.Value()}
	}
	return c.target.Fill(ctx, pairs)
}

// Data is the keys and values of a run.
type Data struct {
	Keys       int
	ValueBytes int
	Pool       []byte
	Spread     Spread
}

// NewData describes the keys and values of a load.
func NewData(keys, valueBytes int) Data {
	pool := make([]byte, ValuePoolBytes+valueBytes)
	rng := rand.NewChaCha8([32]byte{})
	_, _ = rng.Read(pool) // never fails
	return Data{Keys: keys, ValueBytes: valueBytes, Pool: pool, Spread: SpreadEven}
}

// value is a random value, not to be changed.
func (d Data) value(rng *rand.Rand) []byte {
	start := rng.IntN(ValuePoolBytes)
	return d.Pool[start : start+d.ValueBytes : start+d.ValueBytes]
}

// KeyName is the i-th key. Names are in the order of their numbers.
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
