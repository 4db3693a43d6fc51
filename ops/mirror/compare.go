package mirror

import (
	"bytes"
	"context"
	"iter"
	"time"

	"github.com/flotillakv/flotilla/ops/clock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A Difference is a key that is not the same on both sides.
type Difference struct {
	// Want is what the side has that is followed, and Has the other one; nil is none.
	Want, Has *flotilla.KeyValue
}

// Key is the key.
func (d Difference) Key() string {
	if d.Want != nil {
		return d.Want.Key
	}
	return d.Has.Key
}

// same reports whether a key has the same value and lease.
func (d Difference) same() bool {
	return d.Want == nil && d.Has == nil || d.Want != nil && d.Has != nil && d.Want.Lease == d.Has.Lease && bytes.Equal(d.Want.Value, d.Has.Value)
}

// differences compares ranges, which are in the order of their keys, and counts the keys that are wanted.
func differences(want, has iter.Seq2[*flotilla.KeyValue, error], count func()) iter.Seq2[Difference, error] {
	return func(yield func(Difference, error) bool) {
		nextWant, stop := iter.Pull2(want)
		defer stop()
		nextHas, stop := iter.Pull2(has)
		defer stop()
		var d Difference
		var wantErr, hasErr error
		for d.Want, wantErr, _ = nextWant(); ; {
			if d.Has == nil && hasErr == nil {
				d.Has, hasErr, _ = nextHas()
			}
			for _, err := range []error{wantErr, hasErr} {
				if err != nil {
					yield(d, err)
					return
				}
			}
			if d.Want == nil && d.Has == nil {
				return
			}
			found := d
			switch {
			case d.Want != nil && (d.Has == nil || d.Want.Key < d.Has.Key):
				found.Has = nil
			case d.Want == nil || d.Has.Key < d.Want.Key:
				found.Want = nil
			}
			if !found.same() && !yield(found, nil) {
				return
			}
			if found.Want != nil {
				count()
				d.Want, wantErr, _ = nextWant()
			}
			if found.Has != nil {
				d.Has = nil
			}
		}
	}
}

const (
	// namedMax is how many differences a comparison names.
	namedMax = 100
	// looks is how often it looks at a key that differs, with lookEvery between: a mirror may be about to write it.
	looks     = 5
	lookEvery = time.Second
)

// Comparison is what comparing both sides has found.
type Comparison struct {
	// Revision is that of the side that is followed, and Keys how many it had then.
	Revision, Keys uint64
	// Different are keys that differ, the first ones.
	Different []Difference
	// More says that there are others.
	More bool
}

// Compare compares both sides while they are used. A key counts as different if it is so each time that it is looked at, for some
// seconds.
func (m *Mirror) Compare(ctx context.Context) (c Comparison, err error) {
	if c.Revision, err = m.From.Revision(ctx, m.Prefix); err != nil {
		return c, err
	}
	at, err := m.To.Revision(ctx, m.Prefix)
	if err != nil {
		return c, err
	}
	for d, err := range m.differences(ctx, c.Revision, at, &c.Keys) {
		if err != nil {
			return c, err
		}
		if c.More = len(c.Different) == namedMax; c.More {
			break
		}
		c.Different = append(c.Different, d)
	}
	for look := 0; len(c.Different) > 0 && look < looks; look++ {
		if look > 0 {
			if !clock.Sleep(ctx, lookEvery) {
				return c, ctx.Err()
			}
		}
		still := c.Different[:0]
		for _, d := range c.Different {
			key := d.Key()
			if d.Want, err = m.From.Get(ctx, key); err != nil {
				return c, err
			}
			if d.Has, err = m.To.Get(ctx, key); err != nil {
				return c, err
			}
			if !m.same(ctx, d) {
				still = append(still, d)
			}
		}
		c.Different = still
	}
	return c, nil
}
