package harness

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// FillKeys is the maximum number of keys per Fill, which is the default etcd limit for a transaction.
	FillKeys = 128
	// fillBytes keeps a Fill of large values within the default request limit of etcd.
	fillBytes = 1 << 20
	// Fillers is the number of concurrent Fill calls while keys are preloaded.
	Fillers = 8
)

// Preload writes all keys.
func Preload(ctx context.Context, s *Side, d Data, p *Progress) error {
	p.Begin("preload "+s.Name, d.Keys, "keys")
	each := max(1, min(FillKeys, fillBytes/max(d.ValueBytes, 1)))
	err := InParallel(ctx, Fillers, (d.Keys+each-1)/each, func(ctx context.Context, batch int) error {
		rng := rand.New(rand.NewPCG(0, uint64(batch)))
		first := batch * each
		pairs := make([]Pair, min(each, d.Keys-first))
		for i := range pairs {
			pairs[i] = Pair{KeyName(first + i), d.value(rng)}
		}
		if err := s.Client(batch).Fill(ctx, pairs); err != nil {
			return err
		}
		p.Add(len(pairs))
		return nil
	})
	if err != nil {
		return fmt.Errorf("preload %s: %w", s.Name, err)
	}
	p.End()
	return nil
}

// InParallel calls do for 0 to n-1, roughly in order, on the given number of goroutines. It stops at the first error.
func InParallel(ctx context.Context, goroutines, n int, do func(context.Context, int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var running sync.WaitGroup
	for range goroutines {
		running.Go(func() {
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				if err := do(ctx, i); err != nil {
					cancel(err)
				}
			}
		})
	}
	running.Wait()
	return context.Cause(ctx)
}

// FillQueue sends at least count messages with the given delivery delay, in batches of up to 1,000.
func (b *Bench) FillQueue(ctx context.Context, q *flotilla.Queue, count int, delay time.Duration) error {
	return b.fill(ctx, q, count, func(int) flotilla.NewMessage { return flotilla.NewMessage{Delay: delay} })
}

// FillGroups is like FillQueue, but sends each message to the group that its number selects.
func (b *Bench) FillGroups(ctx context.Context, q *flotilla.Queue, count int, group func(i int) string) error {
	return b.fill(ctx, q, count, func(i int) flotilla.NewMessage { return flotilla.NewMessage{Group: group(i)} })
}

func (b *Bench) fill(ctx context.Context, q *flotilla.Queue, count int, message func(i int) flotilla.NewMessage) error {
	b.Progress.Begin("fill a queue", count, "messages")
	defer b.Progress.End()
	return InParallel(ctx, 4, (count+999)/1000, func(ctx context.Context, batch int) error {
		messages := make([]flotilla.NewMessage, min(count, 1000))
		for i := range messages {
			messages[i] = message(1000*batch + i)
			messages[i].Body = RandomBytes(QueueValueBytes)
		}
		_, err := q.SendAll(ctx, messages...)
		b.Progress.Add(len(messages))
		return err
	})
}

// QueueValueBytes is the size of a message.
const QueueValueBytes = 256
