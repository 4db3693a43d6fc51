package backup

import (
	"context"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// The cluster abandons a backup or restore after a minute without calls. One file in a slow store can take longer.

// withKeepAlive runs work, and calls touch periodically until it returns.
func withKeepAlive(ctx context.Context, interval time.Duration, touch func(context.Context), work func() error) error {
	done := make(chan error, 1)
	go func() { done <- work() }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(interval):
			touch(ctx)
		}
	}
}

// keepBackup returns a function that keeps a backup alive by requesting its next part. The response and any
// error are discarded, because the same request is made again later.
func (c *Copier) keepBackup(id string, part *adminv1.ReadBackupResponse) func(context.Context) {
	return func(ctx context.Context) {
		if len(part.GetState()) == 0 { // only the last part has a state
			_, _ = callWithin(ctx, callTimeout, c.Cluster.ReadBackup, &adminv1.ReadBackupRequest{Backup: id, From: part.GetTo()})
		}
	}
}

// keepAlivePlace keeps restores alive while it reads a file.
type keepAlivePlace struct {
	Place
	restores []*restore
}

// Read implements Place.
func (a keepAlivePlace) Read(ctx context.Context, name string) (data []byte, err error) {
	touch := func(ctx context.Context) {
		for _, r := range a.restores {
			if r != nil {
				_ = r.write(ctx, nil) // the next write reports the error
			}
		}
	}
	err = withKeepAlive(ctx, keepAliveInterval, touch, func() (err error) {
		data, err = a.Place.Read(ctx, name)
		return err
	})
	return data, err
}
