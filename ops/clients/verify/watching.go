package verify

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/flotillakv/flotilla/ops/clients/verify/watches"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// StartWatches runs writers, watchers and a compactor in a dedicated namespace. padding is the maximum number of extra bytes that
// are added to some values.
func StartWatches(ctx context.Context, s Stage, padding int) *Part {
	c, made := s.workerPool(), 0
	load := watches.New(watches.Config{
		Seed: s.Seed, Padding: padding, Pace: func(ctx context.Context) { c.pace(ctx, 1) },
		KV: func() *flotilla.KV {
			made++
			return c.spaces[made%len(c.spaces)].KV
		},
	})

	return c.start(ctx, &Part{
		Name: "watches", needed: watches.Needed, unit: "writes", count: load.Count, summary: load.String, check: plainly(load.Check),
		run: func(ctx context.Context) {
			err := load.Run(ctx, c.halted.Done())
			if errors.Is(err, flotilla.ErrRevisionInFuture) {
				// The callers use only revisions that the server has returned, so this error means that the server has lost a
				// revision.
				err = violated("an acknowledged revision was lost: %w", err)
			}
			if err != nil {
				c.fail(err)
			}
		},
		stuck: func() string { return "the watches have not delivered the last write" },
		record: func(w io.Writer) {
			records, writes := load.Seen()
			list(w, "acknowledged writes", writes)
			for _, r := range records {
				fmt.Fprintf(w, "# %s: %+v, %+v\n", r.Name, r.Keys, r.Opts)
				for _, batch := range r.Batches {
					for _, e := range batch.Events {
						fmt.Fprintf(w, "revision %d: %s = %.20q, version %d, deleted: %t\n", e.KV.ModRevision, e.KV.Key, e.KV.Value, e.KV.Version, e.Deleted)
					}
					fmt.Fprintf(w, "up to revision %d\n", batch.Revision)
				}
			}
		},
	})
}
