package clients

import (
	"context"
	"fmt"
	"sync"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// watchWorkload writes a key, and waits until each of the case's watches has received the change. It has one caller.
func (d *inProcessDriver) watchWorkload(ctx context.Context, target harness.Target) (harness.Workload, error) {
	const key = "watched"
	before, err := target.Put(ctx, key, nil)
	if err != nil {
		return harness.Workload{}, err
	}
	watching, stop := context.WithCancelCause(ctx)
	var watches sync.WaitGroup
	d.afterCase(func() {
		stop(nil)
		watches.Wait()
	})
	revisions := make(chan uint64, d.load.Size)
	for range d.load.Size {
		watches.Go(func() {
			stop(target.Watch(watching, key, before+1, func(revision uint64) {
				select {
				case revisions <- revision:
				case <-watching.Done():
				}
			}))
		})
	}
	return harness.Workload{Name: "watch", Op: func(ctx context.Context, c *harness.Caller) error {
		written, err := target.Put(ctx, key, c.Value())
		for left := d.load.Size; err == nil && left > 0; left-- {
			select {
			case got := <-revisions:
				if got != written {
					err = fmt.Errorf("a watch received revision %d instead of %d", got, written)
				}
			case <-watching.Done():
				err = context.Cause(watching)
			}
		}
		return err
	}}, nil
}
