package neighbours

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// NoisyCommand runs the noisy tenants' clients in a separate, low-priority process. In production, they would be on
// other machines.
const NoisyCommand = "noisy"

// noisyNice is the nice value of the noisy tenants' client process, which is the lowest scheduling priority.
const noisyNice = 19

// noisyConfig is the noisy tenants' server and credentials.
type noisyConfig struct {
	APIURL, EtcdAddress, FloodKey, RangesKey, ListingsKey string
	// Percent scales the number of callers and watches.
	Percent int
}

// scaled returns c.Percent percent of n, rounded up.
func (c noisyConfig) scaled(n int) int { return (n*c.Percent + 99) / 100 }

// noisyResult counts the noisy tenants' completed work.
type noisyResult struct {
	Flooded int64 `json:"flooded"`
	Refused int64 `json:"refused"`
	Keys    int64 `json:"keys"`
	Queues  int64 `json:"queues"`
	// CPU is the CPU time of the noisy tenants' server.
	CPU     time.Duration `json:"cpu"`
	Seconds float64       `json:"seconds"`
}

func (r *noisyResult) add(o noisyResult) {
	r.Flooded += o.Flooded
	r.Refused += o.Refused
	r.Keys += o.Keys
	r.Queues += o.Queues
	r.CPU += o.CPU
	r.Seconds += o.Seconds
}

// startNoisy starts the callers, and returns when their watches are open.
func startNoisy(ctx context.Context, cfg noisyConfig) (*harness.CallerProcess, error) {
	return harness.StartCallers(ctx, NoisyCommand, cfg, "nice", "-n", strconv.Itoa(noisyNice))
}

// noisy generates the load of the noisy tenants.
type noisy struct {
	cfg                              noisyConfig
	flooding, ranging, listing       *flotilla.Client
	flooded, refused, ranged, listed atomic.Int64
}

// RunNoisy is the child process of the noisy tenants. It reads its configuration, reports that it has started, and runs until
// its stdin is closed.
func RunNoisy(ctx context.Context, in io.Reader, out io.Writer) error {
	decoder := json.NewDecoder(in)
	l := &noisy{}
	err := decoder.Decode(&l.cfg)
	if err != nil {
		return err
	}
	if l.flooding, err = harness.ConnectOnce(l.cfg.APIURL, l.cfg.FloodKey); err != nil {
		return err
	}
	if l.ranging, err = harness.ConnectOnce(l.cfg.APIURL, l.cfg.RangesKey); err != nil {
		return err
	}
	if l.listing, err = harness.ConnectOnce(l.cfg.APIURL, l.cfg.ListingsKey); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var making sync.WaitGroup
	if err := l.watch(ctx, &making); err != nil {
		return err
	}
	began := time.Now()
	l.flood(ctx, &making)
	for range l.cfg.scaled(scanCallers) {
		making.Go(func() {
			scanRepeatedly(ctx, &l.ranged, func() iter.Seq2[*flotilla.KeyValue, error] {
				return l.ranging.Namespace("default").KV.Range(ctx, flotilla.Prefix("key-"), nil)
			})
		})
		making.Go(func() {
			scanRepeatedly(ctx, &l.listed, func() iter.Seq2[*flotilla.QueueInfo, error] { return l.listing.Namespace("default").Queues(ctx, "") })
		})
	}
	if err := json.NewEncoder(out).Encode(true); err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, in) // waits for EOF
	return json.NewEncoder(out).Encode(noisyResult{
		Flooded: l.flooded.Load(), Refused: l.refused.Load(), Keys: l.ranged.Load(), Queues: l.listed.Load(),
		Seconds: time.Since(began).Seconds(),
	})
}

// flood starts the callers that write far above the tenant's rate limit. At 100% load, they attempt floodFactor times FloodLimit.
func (l *noisy) flood(ctx context.Context, making *sync.WaitGroup) {
	kv, value := l.flooding.Namespace("default").KV, make([]byte, 256)
	const every = time.Second * floodCallers / (FloodLimit * floodFactor)
	for range l.cfg.scaled(floodCallers) {
		making.Go(func() {
			ticker := time.NewTicker(every)
			defer ticker.Stop()
			for ctx.Err() == nil {
				<-ticker.C
				switch _, err := kv.Put(ctx, fmt.Sprintf("flood-%d", rand.IntN(1000)), value, nil); {
				case err == nil:
					l.flooded.Add(1)
				case ctx.Err() == nil:
					l.refused.Add(1)
				}
			}
		})
	}
}

// scanRepeatedly repeats a scan until ctx is done, and counts the items that it returns.
func scanRepeatedly[T any](ctx context.Context, items *atomic.Int64, scan func() iter.Seq2[T, error]) {
	for ctx.Err() == nil {
		for _, err := range scan() {
			if err == nil {
				items.Add(1)
			}
		}
	}
}

// watch opens the watches and writes some of the watched keys.
func (l *noisy) watch(ctx context.Context, making *sync.WaitGroup) error {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{l.cfg.EtcdAddress}, Username: "ranges/default", Password: l.cfg.RangesKey, DialTimeout: time.Minute, Logger: zap.NewNop(),
	})
	if err != nil {
		return err
	}
	side := &harness.WatchSide{Client: client}
	channels, err := side.Watch(ctx, l.cfg.scaled(neighbourWatches), func(i int) (string, []clientv3.OpOption) { return rangedKey(i), nil })
	if err != nil {
		side.Close()
		return err
	}
	making.Go(func() {
		defer side.Close()
		<-ctx.Done()
	})
	for _, channel := range channels {
		making.Go(func() {
			for range channel { // drains the events
			}
		})
	}
	kv, value := l.ranging.Namespace("default").KV, make([]byte, 256)
	making.Go(func() {
		ticker := time.NewTicker(10 * time.Millisecond)
		defer ticker.Stop()
		for ctx.Err() == nil {
			<-ticker.C
			_, _ = kv.Put(ctx, rangedKey(rand.IntN(neighbourWatches)), value, nil) // only the load matters
		}
	})
	return nil
}
