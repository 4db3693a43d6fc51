package backup

import (
	"context"
	"time"
)

// Import creates a namespace from external data, and returns its revision. fill passes length-prefixed rows to
// add, and returns the state. While it has no rows, it must call add(nil) periodically to keep the restore
// alive.
func (c *Copier) Import(
	ctx context.Context, tenant, namespace string, fill func(add func(rows []byte) error) (state []byte, err error),
) (revision uint64, err error) {
	r, err := c.beginAs(ctx, tenant, namespace, nil, false)
	if err != nil {
		return 0, err
	}
	var waiting []byte
	r.state, err = fill(func(rows []byte) error {
		waiting = append(waiting, rows...)
		if len(waiting) < restorePartBytes && time.Since(r.touched) < keepAliveInterval {
			return ctx.Err()
		}
		err := r.write(ctx, waiting)
		waiting = waiting[:0]
		return err
	})
	if err != nil {
		return 0, err
	}
	if err := r.write(ctx, waiting); err != nil {
		return 0, err
	}
	r.base = r.state
	return r.end(ctx, tenant, namespace)
}
