package shared

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"maps"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

// The store of package proceduretest is shared between tests, so it cannot be used inside a synctest bubble.
var (
	outsideMu                 sync.Mutex
	outsideCalls, outsideDone = make(chan func()), make(chan struct{})
)

func TestMain(m *testing.M) {
	go func() {
		for call := range outsideCalls {
			go func() {
				defer func() { outsideDone <- struct{}{} }()
				call()
			}()
		}
	}()
	os.Exit(m.Run())
}

// outside runs a function outside of the caller's bubble.
func outside(call func()) {
	outsideMu.Lock()
	defer outsideMu.Unlock()
	outsideCalls <- call
	<-outsideDone
}

// A shard runs the reads and waits of copies on the real state machine.
type shard struct {
	t  proceduretest.T
	mu sync.Mutex
	ns *proceduretest.Namespace
	// waits has the callback of each pending wait.
	waits map[proto.Message]func(error)
	// reads and bytesRead count the reads and their responses. They fail with failure, if it is set.
	reads, bytesRead int
	failure          error
}

func newShard(t proceduretest.T, procedure byte) *shard {
	return &shard{t: t, ns: proceduretest.New(procedure), waits: make(map[proto.Message]func(error))}
}

func (s *shard) Read(_ context.Context, request proto.Message) (response proto.Message, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure != nil {
		return nil, s.failure
	}
	outside(func() { response, err = s.ns.Do(s.t, request) })
	s.reads, s.bytesRead = s.reads+1, s.bytesRead+proto.Size(response)
	return response, err
}

func (s *shard) Await(_ context.Context, request proto.Message, done func(error)) func() {
	s.change(func(*proceduretest.Namespace) { s.waits[request] = done })
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.waits, request)
	}
}

// change changes the namespace, and then completes the waits that are ready.
func (s *shard) change(do func(*proceduretest.Namespace)) {
	var ready []func(error)
	defer func() {
		for _, done := range ready {
			done(nil)
		}
	}()
	s.mu.Lock()
	defer s.mu.Unlock()
	outside(func() {
		do(s.ns)
		maps.DeleteFunc(s.waits, func(request proto.Message, done func(error)) bool {
			isReady := s.ns.Ready(s.t, request)
			if isReady {
				ready = append(ready, done)
			}
			return isReady
		})
	})
}

func (s *shard) do(request proto.Message) (response proto.Message) {
	s.change(func(ns *proceduretest.Namespace) { response = proceduretest.Must[proto.Message](s.t, ns, request) })
	return response
}

// settle lets the copies notify their watchers.
func settle() {
	<-time.After(intervalMax + gatherMax)
	synctest.Wait()
}

// A client is a watcher that fetches its responses when the test says so.
type client struct {
	*Watcher
	woken atomic.Bool
}

func newNode() *Copies { return New(unread.New(unread.BytesMax)) }

func (s *shard) join(node *Copies, request proto.Message, waits bool) *client {
	c := &client{}
	c.Watcher = node.Join(Caller{Tenant: "acme", Namespace: 1, Source: s, Request: request, Waits: waits, Wake: func(*Watcher) { c.woken.Store(true) }})
	return c
}

// next returns the client's response if it was woken and has one. It decodes the response into decoded.
func (c *client) next(t require.TestingT, decoded interface {
	proto.Message
	GetCompressed() []byte
},
) *Response {
	if !c.woken.Swap(false) {
		return nil
	}
	response, err := c.Next(context.Background())
	require.NoError(t, err)
	if response == nil {
		return nil
	}
	require.NoError(t, proto.Unmarshal(response.Answer.GetAnswer(), decoded))
	if compressed := decoded.GetCompressed(); compressed != nil {
		reader, err := gzip.NewReader(bytes.NewReader(compressed))
		require.NoError(t, err)
		encoded, err := io.ReadAll(reader)
		require.NoError(t, err)
		require.NoError(t, proto.Unmarshal(encoded, decoded))
	}
	return response
}
