package mirror

import (
	"bytes"
	"context"
	"iter"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A Difference is a key whose value or lease differs between the source and the destination.
type Difference struct {
	// Want is the key in the source, and Has is the key in the destination. Each is nil if the key does not exist there.
	Want, Has *flotilla.KeyValue
}

// Key returns the name of the key that differs.
func (d Difference) Key() string {
	if d.Want != nil {
		return d.Want.Key
	}
	return d.Has.Key
}

// same reports whether the key has the same value and lease on both sides, or exists on neither.
func (d Difference) same() bool {
	return d.Want == nil && d.Has == nil || d.Want != nil && d.Has != nil && d.Want.Lease == d.Has.Lease && bytes.Equal(d.Want.Value, d.Has.Value)
}

// differences merges two ranges that are sorted by key, and yields the keys that differ. want is the range from the source, and
// has is the range from the destination. count is called once for each source key.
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
	// namedMax is the maximum number of differences that a comparison lists.
	namedMax = 100
	// A key that differs is read again several times, because a running mirror may be about to update it. looks is the maximum
	// number of rereads, and lookEvery is the interval between them.
	looks     = 5
	lookEvery = time.Second
)

// Comparison is the result of comparing the source with the destination.
type Comparison struct {
	// Revision is the source revision that was compared, and Keys is the number of source keys at that revision.
	Revision, Keys uint64
	// Different lists the keys that differ, up to a limit of 100.
	Different []Difference
	// More reports whether the comparison stopped at that limit, with further differences remaining.
	More bool
}

// Compare compares the source with the destination while both are in use. To allow for replication lag, it reports a key only if
// the key still differs after being reread for several seconds.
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
			if !pacing.Sleep(ctx, lookEvery) {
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
