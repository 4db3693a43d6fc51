package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/redis/go-redis/v9"
)

// errNoServer says that a server is not installed.
var errNoServer = errors.New("there is no such server on this machine")

// natsCommand has this program be a NATS server, at an address and with a directory.
const natsCommand = "nats-server"

// runNATS serves until the input ends, and syncs each message before it is acknowledged.
func runNATS(address, dir string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	number, err := strconv.Atoi(port)
	if err != nil {
		return err
	}
	s, err := natsserver.NewServer(&natsserver.Options{Host: host, Port: number, JetStream: true, StoreDir: dir, SyncAlways: true, NoSigs: true, DontListen: false})
	if err != nil {
		return err
	}
	go s.Start()
	_, _ = io.Copy(io.Discard, os.Stdin)
	s.Shutdown()
	s.WaitForShutdown()
	return nil
}

// natsQueue is a work queue of JetStream.
type natsQueue struct {
	server   *exec.Cmd
	input    io.Closer
	conn     *nats.Conn
	stream   jetstream.JetStream
	consumer jetstream.Consumer
}

func newNATSQueue(ctx context.Context, b *bench) (queuePeer, error) {
	address, err := freeAddress()
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	q := &natsQueue{server: exec.Command(self, natsCommand, address, filepath.Join(b.dir, "nats"))}
	if q.input, err = q.server.StdinPipe(); err != nil {
		return nil, err
	}
	if err := q.server.Start(); err != nil {
		return nil, err
	}
	if err := until(ctx, func() (err error) {
		q.conn, err = nats.Connect("nats://" + address)
		return err
	}); err != nil {
		return nil, err
	}
	if q.stream, err = jetstream.New(q.conn); err != nil {
		return nil, err
	}
	if err := until(ctx, func() error {
		_, err := q.stream.CreateStream(ctx, jetstream.StreamConfig{Name: "bench", Subjects: []string{"bench"}, Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage})
		return err
	}); err != nil {
		return nil, err
	}
	q.consumer, err = q.stream.CreateConsumer(ctx, "bench", jetstream.ConsumerConfig{Durable: "bench", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1})
	return q, err
}

// until tries until something succeeds, for half a minute.
func until(ctx context.Context, do func() error) error {
	deadline := time.Now().Add(30 * time.Second)
	for {
		err := do()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		if err := wait(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

func (q *natsQueue) send(ctx context.Context, body []byte) error {
	_, err := q.stream.Publish(ctx, "bench", body)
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

// acks are acknowledgements that are under way, of which there are so many at most.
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
	q.conn.Close()
	_ = q.input.Close()
	_ = q.server.Wait()
}

// redisQueue is a stream of Redis with a group of consumers.
type redisQueue struct {
	side   *side
	client *redis.Client
}

func newRedisQueue(ctx context.Context, b *bench) (queuePeer, error) {
	s, client, err := b.startRedis(ctx, 2*queueCallers*queueUnderWay)
	if err != nil {
		return nil, err
	}
	return &redisQueue{side: s, client: client}, client.XGroupCreateMkStream(ctx, "bench", "bench", "0").Err()
}

func (q *redisQueue) send(ctx context.Context, body []byte) error {
	return q.client.XAdd(ctx, &redis.XAddArgs{Stream: "bench", Values: []any{"body", body}}).Err()
}

func (q *redisQueue) consume(ctx context.Context, atATime int, handle func()) error {
	acks := newAcks(atATime)
	for ctx.Err() == nil {
		read, err := q.client.XReadGroup(ctx, &redis.XReadGroupArgs{Group: "bench", Consumer: "bench", Streams: []string{"bench", ">"}, Count: int64(atATime), Block: time.Second}).Result()
		if errors.Is(err, redis.Nil) || ctx.Err() != nil {
			continue
		}
		if err != nil {
			return errors.Join(err, acks.wait())
		}
		for _, stream := range read {
			for _, m := range stream.Messages {
				handle()
				acks.begin(func() error {
					_, err := q.client.Pipelined(context.WithoutCancel(ctx), func(p redis.Pipeliner) error {
						p.XAck(ctx, "bench", "bench", m.ID)
						p.XDel(ctx, "bench", m.ID)
						return nil
					})
					return err
				})
			}
		}
	}
	return acks.wait()
}

func (q *redisQueue) close() {
	_ = q.client.Close()
	q.side.discard()
}

// serveNATS is the program as natsCommand.
func serveNATS(args []string) error {
	if len(args) != 2 {
		return fmt.Errorf("%s takes an address and a directory", natsCommand)
	}
	return runNATS(args[0], args[1])
}
