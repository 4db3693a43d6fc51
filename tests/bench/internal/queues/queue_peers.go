package queues

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/redis/go-redis/v9"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// NATSCommand is the argument that makes this binary run a NATS server. An address and a directory follow it.
const NATSCommand = "nats-server"

// runNATS serves until it is signaled, and syncs each message before it is acknowledged.
func runNATS(address, dir string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	number, err := strconv.Atoi(port)
	if err != nil {
		return err
	}
	s, err := natsserver.NewServer(&natsserver.Options{Host: host, Port: number, JetStream: true, StoreDir: dir, SyncAlways: true})
	if err != nil {
		return err
	}
	s.Start()
	s.WaitForShutdown()
	return nil
}

// natsQueue is a work queue of JetStream.
type natsQueue struct {
	side     *harness.Side
	conn     *nats.Conn
	stream   jetstream.JetStream
	consumer jetstream.Consumer
	sends    *harness.CallBatcher[[]byte]
	batches  atomic.Uint64
}

func newNATSQueue(ctx context.Context, b *Scenario) (queuePeer, error) {
	address, err := harness.FreeAddress()
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	q := &natsQueue{}
	connect := func(context.Context) (err error) {
		q.conn, err = nats.Connect("nats://" + address)
		return err
	}
	q.side, err = b.MakeSide("nats", self, func(_ *harness.Options, path, dir string) (*harness.Side, error) {
		return &harness.Side{Name: "nats", Server: &harness.Server{Name: "nats", Dir: dir, Path: path, Args: []string{NATSCommand, address, dir}, Probe: connect}}, nil
	})
	if err != nil {
		return nil, err
	}
	if _, err := q.side.Server.Start(ctx); err != nil {
		return nil, err
	}
	if q.stream, err = jetstream.New(q.conn); err != nil {
		return nil, err
	}
	if err := until(ctx, func() error {
		_, err := q.stream.CreateStream(ctx, jetstream.StreamConfig{
			Name: "bench", Subjects: []string{"bench"}, Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage, AllowAtomicPublish: true,
		})
		return err
	}); err != nil {
		return nil, err
	}
	q.sends = harness.NewCallBatcher(func(bodies [][]byte) error { return q.publish(ctx, bodies) })
	q.consumer, err = q.stream.CreateConsumer(ctx, "bench", jetstream.ConsumerConfig{Durable: "bench", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1})
	return q, err
}

// until retries a function for up to 30 seconds.
func until(ctx context.Context, do func() error) error {
	deadline := time.Now().Add(30 * time.Second)
	for {
		err := do()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		if err := harness.Wait(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

func (q *natsQueue) send(_ context.Context, body []byte) error { return q.sends.Call(body) }

// publish sends several messages as an atomic batch, which NATS syncs together. Only the last one gets a response.
func (q *natsQueue) publish(ctx context.Context, bodies [][]byte) (err error) {
	if len(bodies) == 1 {
		_, err = q.stream.Publish(ctx, "bench", bodies[0])
		return err
	}
	id := strconv.FormatUint(q.batches.Add(1), 10)
	for i := 0; i < len(bodies) && err == nil; i++ {
		m := &nats.Msg{Subject: "bench", Data: bodies[i], Header: nats.Header{natsserver.JSBatchId: {id}, natsserver.JSBatchSeq: {strconv.Itoa(i + 1)}}}
		if i < len(bodies)-1 {
			err = q.conn.PublishMsg(m)
			continue
		}
		m.Header.Set(natsserver.JSBatchCommit, "1")
		_, err = q.stream.PublishMsg(ctx, m)
	}
	return err
}

func (q *natsQueue) consume(ctx context.Context, atATime int, handle func()) error {
	messages, err := q.consumer.Messages(jetstream.PullMaxMessages(atATime))
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, messages.Stop)()
	acks := newAcks(atATime)
	for {
		m, err := messages.Next()
		if errors.Is(err, jetstream.ErrMsgIteratorClosed) {
			return acks.wait()
		}
		if err != nil {
			return errors.Join(err, acks.wait())
		}
		handle()
		acks.begin(func() error { return m.DoubleAck(context.WithoutCancel(ctx)) })
	}
}

// acks tracks a bounded number of acknowledgements in flight.
type acks struct {
	room   chan struct{}
	all    sync.WaitGroup
	failed atomic.Pointer[error]
}

func newAcks(most int) *acks { return &acks{room: make(chan struct{}, most)} }

func (a *acks) begin(ack func() error) {
	a.room <- struct{}{}
	a.all.Go(func() {
		if err := ack(); err != nil {
			a.failed.CompareAndSwap(nil, &err)
		}
		<-a.room
	})
}

func (a *acks) wait() error {
	a.all.Wait()
	if err := a.failed.Load(); err != nil {
		return *err
	}
	return nil
}

func (q *natsQueue) close() {
	q.sends.Close()
	q.conn.Close()
	q.side.Discard()
}

func (q *natsQueue) server() *harness.Server { return q.side.Server }

// A Stream implements Queue with a Redis stream and a consumer group.
type Stream struct {
	name    string
	client  *redis.Client
	batcher *harness.RedisBatcher
}

// OnRedis creates a stream on a running server. The client needs a connection for each consumer.
func OnRedis(ctx context.Context, client *redis.Client, name string) (*Stream, error) {
	if err := client.XGroupCreateMkStream(ctx, name, "bench", "0").Err(); err != nil {
		return nil, err
	}
	return &Stream{name, client, harness.NewRedisBatcher(ctx, client)}, nil
}

func (q *Stream) send(ctx context.Context, body []byte) error {
	return q.batcher.Do(redis.NewStringCmd(ctx, "xadd", q.name, "*", "body", body))
}

// consume acknowledges each batch of messages in the same pipeline as the next read. It blocks only if the stream is empty.
func (q *Stream) consume(ctx context.Context, atATime int, handle func()) error {
	var acks []redis.Cmder
	for ctx.Err() == nil {
		read := redis.NewXStreamSliceCmd(ctx, "xreadgroup", "group", "bench", "bench", "count", atATime, "streams", q.name, ">")
		err := q.batcher.Do(append(acks, read)...)
		for acks = nil; errors.Is(err, redis.Nil); err = read.Err() {
			read = q.client.XReadGroup(ctx, &redis.XReadGroupArgs{
				Group: "bench", Consumer: "bench", Streams: []string{q.name, ">"}, Count: int64(atATime), Block: 200 * time.Millisecond,
			})
		}
		if errors.Is(err, context.Canceled) {
			break
		}
		if err != nil {
			return err
		}
		ack, remove := []any{"xack", q.name, "bench"}, []any{"xdel", q.name}
		for _, m := range read.Val()[0].Messages {
			handle()
			ack, remove = append(ack, m.ID), append(remove, m.ID)
		}
		acks = []redis.Cmder{redis.NewIntCmd(ctx, ack...), redis.NewIntCmd(ctx, remove...)}
	}
	return q.batcher.Do(acks...)
}

// Close stops the stream's batches, but leaves its client open.
func (q *Stream) Close() { q.batcher.Close() }

type redisQueue struct {
	*Stream
	side *harness.Side
}

func newRedisQueue(ctx context.Context, b *Scenario) (queuePeer, error) {
	s, client, err := b.StartRedis(ctx, queueCallers+harness.BatchesInFlight)
	if err != nil {
		return nil, err
	}
	stream, err := OnRedis(ctx, client, "bench")
	return &redisQueue{stream, s}, err
}

func (q *redisQueue) close() {
	q.Close()
	_ = q.client.Close()
	q.side.Discard()
}

func (q *redisQueue) server() *harness.Server { return q.side.Server }

// ServeNATS implements the NATS server subcommand.
func ServeNATS(args []string) error {
	if len(args) != 2 {
		return fmt.Errorf("%s takes an address and a directory", NATSCommand)
	}
	return runNATS(args[0], args[1])
}
