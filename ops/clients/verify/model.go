package verify

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

const (
	// groups is the number of key groups per epoch. Every operation stays within one group, so the checker can
	// examine each group separately.
	groups = 4
	// KeysPerGroup is the number of keys in a group.
	KeysPerGroup = 3
)

// Never is the return time of an operation whose outcome is unknown.
const Never = math.MaxInt64

// Kind is the type of a key-value operation.
type Kind int

// These are the kinds of key-value operations.
const (
	Get     Kind = iota // reads a key
	List                // reads all keys of the group at one revision
	Count               // counts the keys of the group
	Put                 // writes a key
	PutBoth             // writes two keys in one transaction
	Remove              // deletes a key
	Replace             // writes a key if its mod revision is the expected one
	Swap                // like Replace, but as a transaction that reads the key if the condition fails
)

// Writes reports whether operations of this kind can modify keys.
func (k Kind) Writes() bool { return k >= Put }

// Input is a caller's request. Every write has a unique value that identifies it.
type Input struct {
	Kind  Kind
	Group int
	Key   int
	Other int // the second key of PutBoth
	Value int // the value to write
	// Expected is the mod revision that Replace and Swap require.
	Expected uint64
}

// Version is the state of a key. The zero value means that the key does not exist.
type Version struct {
	Value int
	// Count is the key's version number, which counts the writes since it was created.
	Count    uint64
	Revision uint64 // the key's mod revision
}

// Output is the response that the caller received.
type Output struct {
	Unknown  bool // set if the outcome of a write is unknown; settle resolves such writes later
	Done     bool // for Replace and Swap: whether the condition held
	Found    [KeysPerGroup]Version
	Count    int    // for Count and Remove: the number of keys
	Revision uint64 // for writes: the resulting revision
}

// state is the model's state of one key group.
type state [KeysPerGroup]Version

// KeysModel is the sequential specification of a group.
func KeysModel() porcupine.Model {
	return porcupine.Model{
		Partition: partition,
		Init:      func() any { return state{} },
		Step: func(before, in, out any) (bool, any) {
			return step(as[state](before), as[Input](in), as[Output](out))
		},
		DescribeOperation: func(in, out any) string { return describe(as[Input](in), as[Output](out)) },
		DescribeState:     func(s any) string { return fmt.Sprintf("%+v", s) },
	}
}

func partition(history []porcupine.Operation) [][]porcupine.Operation {
	parts := make(map[int][]porcupine.Operation)
	for _, op := range history {
		group := as[Input](op.Input).Group
		parts[group] = append(parts[group], op)
	}
	return slices.Collect(maps.Values(parts))
}

// as converts one of porcupine's untyped values back to its concrete type.
func as[T any](value any) T {
	typed, _ := value.(T)
	return typed
}

// step reports whether the model allows the given response to a request in this state, and returns the next state.
func step(s state, in Input, out Output) (bool, state) {
	switch in.Kind {
	case Get:
		return s[in.Key] == out.Found[in.Key], s
	case List:
		return s == state(out.Found), s
	case Count:
		return s.size() == out.Count, s
	case Put:
		return s.write(in, out, in.Key)
	case PutBoth:
		return s.write(in, out, in.Key, in.Other)
	case Remove:
		return s.remove(in, out)
	case Replace, Swap:
		return s.replace(in, out)
	default:
		return false, s
	}
}

func (s state) size() (n int) {
	for _, v := range s {
		if v.Count > 0 {
			n++
		}
	}
	return n
}

// write applies a write of the given keys. Its revision must be higher than that of every existing key.
func (s state) write(in Input, out Output, keys ...int) (bool, state) {
	for _, v := range s {
		if out.Revision <= v.Revision {
			return false, s
		}
	}
	for _, key := range keys {
		s[key] = Version{Value: in.Value, Count: s[key].Count + 1, Revision: out.Revision}
	}
	return true, s
}

// remove applies a deletion. If the key exists, the deletion's revision must be higher than the key's.
func (s state) remove(in Input, out Output) (bool, state) {
	existed, before := 0, s[in.Key]
	if before.Count > 0 {
		existed = 1
	}
	s[in.Key] = Version{}
	return out.Count == existed && (existed == 0 || out.Revision > before.Revision), s
}

// replace applies a conditional write.
func (s state) replace(in Input, out Output) (bool, state) {
	holds := s[in.Key].Revision == in.Expected
	switch {
	case out.Done != holds:
		return false, s
	case holds:
		return s.write(in, out, in.Key)
	default:
		return in.Kind == Replace || s[in.Key] == out.Found[in.Key], s
	}
}

func describe(in Input, out Output) string {
	names := [...]string{"get", "list", "count", "put", "put both", "remove", "replace", "swap"}
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s", names[in.Kind], GroupPrefix(in.Group))
	if in.Kind != List && in.Kind != Count {
		fmt.Fprint(&b, in.Key)
	}
	if in.Kind == PutBoth {
		fmt.Fprintf(&b, ",%d", in.Other)
	}
	if in.Kind.Writes() {
		fmt.Fprintf(&b, " = %d", in.Value)
	}
	if in.Expected != 0 {
		fmt.Fprintf(&b, " if revision %d", in.Expected)
	}

	if out.Unknown {
		return b.String() + ": outcome unknown"
	}
	switch {
	case in.Kind == Get, in.Kind == Swap && !out.Done:
		fmt.Fprintf(&b, ": found %+v", out.Found[in.Key])
	case in.Kind == List:
		fmt.Fprintf(&b, ": found %+v", out.Found)
	case in.Kind == Count:
		fmt.Fprintf(&b, ": %d keys", out.Count)
	case in.Kind == Remove:
		fmt.Fprintf(&b, ": %d deleted, revision %d", out.Count, out.Revision)
	case in.Kind == Replace && !out.Done:
		b.WriteString(": rejected")
	default:
		fmt.Fprintf(&b, ": revision %d", out.Revision)
	}
	return b.String()
}
