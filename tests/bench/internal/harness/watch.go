package harness

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// WatchTimeout is the maximum time to wait for all watch events of one round.
const WatchTimeout = 2 * time.Minute

// watchesPerStream is how many watches share a stream, as in the etcd benchmark.
const watchesPerStream = 100

// WatchSide is a server whose etcd API is watched.
type WatchSide struct {
	*Side
	Client   *clientv3.Client
	watchers []clientv3.Watcher // each has its own stream
}

// OpenWatchSide connects to a server's etcd API, even if the other workloads use its native API.
func OpenWatchSide(s *Side) (*WatchSide, error) {
	t, err := ConnectEtcd(s.EtcdAddress)
	if err != nil {
		return nil, err
	}
	return &WatchSide{Side: s, Client: t.Client}, nil
}

// Close ends all watches.
func (w *WatchSide) Close() {
	for _, watcher := range w.watchers {
		_ = watcher.Close() // the error is irrelevant, because the connection is closed too
	}
	_ = w.Client.Close()
}

// Watch starts n watches and waits until the server has confirmed each.
func (w *WatchSide) Watch(ctx context.Context, n int, key func(i int) (string, []clientv3.OpOption)) ([]clientv3.WatchChan, error) {
	channels := make([]clientv3.WatchChan, n)
	for i := range n {
		if i%watchesPerStream == 0 {
			w.watchers = append(w.watchers, clientv3.NewWatcher(w.Client))
		}
		name, opts := key(i)
		channels[i] = w.watchers[len(w.watchers)-1].Watch(ctx, name, append(opts, clientv3.WithCreatedNotify())...)
	}
	for i, channel := range channels {
		select {
		case r := <-channel:
			if !r.Created {
				return nil, fmt.Errorf("watch %d of %s: %w", i, w.Name, r.Err())
			}
		case <-time.After(WatchTimeout):
			return nil, fmt.Errorf("watch %d of %s was not created", i, w.Name)
		}
	}
	return channels, nil
}
