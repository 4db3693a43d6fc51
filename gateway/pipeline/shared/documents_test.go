package shared

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/config"
)

type (
	fetchRequest  = flotillav1.FetchConfigsRequest
	fetchResponse = flotillav1.FetchConfigsResponse
)

// publication returns a YAML document whose releases differ in one line.
func publication(name string, release, lines int) *flotillav1.PublishConfigRequest {
	req := &flotillav1.PublishConfigRequest{Name: name, ContentType: "application/yaml"}
	for line := range lines {
		req.Body, req.Json = fmt.Appendf(req.GetBody(), "route%d: %d\n", line, line*line), fmt.Appendf(req.GetJson(), `"route%d":%d,`, line, line*line)
	}
	req.Body, req.Json = fmt.Appendf(req.GetBody(), "release: %d\n", release), fmt.Appendf(nil, `{%s"release":%d}`, req.GetJson(), release)
	return req
}

// A documentClient keeps documents as the SDKs do.
type documentClient struct {
	*client
	request   *fetchRequest
	documents map[string]*flotillav1.ConfigDocument
	deltas    int
}

// receive applies the next response, if there is one, and then waits at a node again. It returns the size of the response.
func (c *documentClient) receive(t *testing.T, s *shard, node *Copies) int {
	t.Helper()
	var got fetchResponse
	response := c.next(t, &got)
	if response == nil {
		return 0
	}
	for _, d := range got.GetDocuments() {
		if base := c.documents[d.GetName()]; d.GetDelta() != nil {
			d.Body, d.Json, d.Delta = applyEdits(base.GetBody(), d.GetDelta().GetBody()), applyEdits(base.GetJson(), d.GetDelta().GetJson()), nil
			c.deltas++
		}
		c.documents[d.GetName()] = d
	}
	c.Close()
	c.request.KnownSerials = nil
	for _, name := range c.request.GetNames() {
		c.request.KnownSerials = append(c.request.KnownSerials, c.documents[name].GetSerial())
	}
	c.client = s.join(node, c.request, true)
	return len(response.Answer.GetAnswer())
}

func (s *shard) watchDocuments(node *Copies, request *fetchRequest) *documentClient {
	return &documentClient{client: s.join(node, request, true), request: request, documents: make(map[string]*flotillav1.ConfigDocument)}
}

func TestADocumentIsSentInOneFormCompressedAndThenAsADelta(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, node := newShard(t, config.ID), newNode()
		first, second := publication("routes", 1, 10_000), publication("routes", 2, 10_000)
		s.do(first)
		c := s.watchDocuments(node, &fetchRequest{
			Names: []string{"routes"}, AcceptChanges: true, Form: flotillav1.ConfigForm_CONFIG_FORM_JSON, Compression: flotillav1.Compression_COMPRESSION_GZIP_PROTO,
		})
		released := s.watchDocuments(node, &fetchRequest{Names: []string{"routes"}})
		settle()
		require.Less(t, c.receive(t, s, node), len(first.GetJson())/2)
		require.Empty(t, c.documents["routes"].GetBody())
		released.receive(t, s, node)

		s.do(second)
		settle()
		require.Less(t, c.receive(t, s, node), 100)
		require.Equal(t, second.GetJson(), c.documents["routes"].GetJson())
		require.Greater(t, released.receive(t, s, node), len(second.GetBody())+len(second.GetJson()))
	})
}

func TestDocumentsThatExceedOneResponseAreReadInParts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, node := newShard(t, config.ID), newNode()
		names := []string{"a", "b", "c"}
		for _, name := range names {
			for _, rollout := range []*flotillav1.Rollout{nil, {Percent: new(0.0)}} {
				s.do(&flotillav1.PublishConfigRequest{Name: name, ContentType: "text/plain", Body: bytes.Repeat([]byte(name), 1<<20), Rollout: rollout})
			}
		}
		c := s.watchDocuments(node, &fetchRequest{Names: names})
		settle()
		require.Equal(t, 3, s.reads, "the states, and two parts")
		require.Greater(t, c.receive(t, s, node), 3<<20)
	})
}

// A stuckShard never responds to a read of content, and counts those reads.
type stuckShard struct {
	*shard
	stuck atomic.Int64
}

func (s *stuckShard) Read(ctx context.Context, request proto.Message) (proto.Message, error) {
	if read, _ := request.(*internalv1.ReadServedRequest); read.GetStatesOnly() {
		return s.shard.Read(ctx, request)
	}
	s.stuck.Add(1)
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestATenantReadsFewDocumentsAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, node := &stuckShard{shard: newShard(t, config.ID)}, newNode()
		s.do(publication("routes", 1, 10))
		for i := range 3 * largeReadsMax {
			request := &fetchRequest{Names: []string{"routes", fmt.Sprint("own-", i)}}
			t.Cleanup(node.Join(Caller{Tenant: "acme", Source: s, Request: request, Waits: true, Wake: func(*Watcher) {}}).Close)
		}
		settle()
		require.EqualValues(t, largeReadsMax, s.stuck.Load())
	})
}

func TestEachWatcherGetsWhatTheStateMachineServesIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		random, names := rand.New(rand.NewPCG(1, 0)), []string{"a", "b"}
		s, nodes := newShard(t, config.ID), []*Copies{newNode(), newNode()}
		var clients []*documentClient
		for i := range 9 {
			clients = append(clients, s.watchDocuments(nodes[0], &fetchRequest{
				Names: names, Subject: fmt.Sprint("host-", i), AcceptChanges: true, Form: flotillav1.ConfigForm(i % 3), Compression: flotillav1.Compression(i % 2),
			}))
		}
		for release := range 200 {
			name := names[random.IntN(2)]
			state, _ := s.do(&flotillav1.GetConfigRequest{Name: name, WithoutBody: true}).(*flotillav1.GetConfigResponse)
			rollout := &flotillav1.Rollout{Version: state.GetRollout().GetVersion(), Percent: new(float64(random.IntN(101)))}
			next := publication(name, release, 200)
			next.ReplacesRollout = rollout.GetVersion()
			switch kind := random.IntN(10); {
			case kind == 0:
				s.do(&flotillav1.DeleteConfigRequest{Name: name})
			case kind < 3 && state.GetRollout() != nil:
				s.do(&flotillav1.SetRolloutRequest{Name: name, Rollout: rollout})
			case kind < 6 && state.GetRollout() != nil:
				s.do(&flotillav1.EndRolloutRequest{Name: name, Version: rollout.GetVersion(), Promote: kind%2 == 0})
			case kind < 8:
				next.Rollout = &flotillav1.Rollout{Percent: rollout.Percent}
				s.do(next)
			default:
				next.ContentType, next.Json = "text/plain", nil
				s.do(next)
			}
			settle()
			for _, c := range clients {
				if random.IntN(3) == 0 {
					continue
				}
				c.receive(t, s, nodes[random.IntN(2)])
				want, _ := s.do(&fetchRequest{Names: names, Subject: c.request.GetSubject(), Form: c.request.GetForm()}).(*fetchResponse)
				for _, d := range want.GetDocuments() {
					require.True(t, proto.Equal(d, c.documents[d.GetName()]), "%s has version %d of %s instead of %d",
						c.request.GetSubject(), c.documents[d.GetName()].GetVersion(), d.GetName(), d.GetVersion())
				}
			}
		}
		require.Positive(t, clients[2].deltas)
	})
}

func TestWatcherOfAReplacedClusterGetsTheWholeDocument(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old, replacement := newShard(t, config.ID), newShard(t, config.ID)
		old.do(publication("routes", 1, 100))
		c := old.watchDocuments(newNode(), &fetchRequest{Names: []string{"routes"}, AcceptChanges: true})
		settle()
		replacement.ns.Time = old.ns.Time + 60_000
		published := publication("routes", 1, 200)
		replacement.do(published)
		node := newNode()
		require.Positive(t, c.receive(t, replacement, node))
		settle()
		c.receive(t, replacement, node)
		require.Equal(t, string(published.GetBody()), string(c.documents["routes"].GetBody()))
		c.Close()
	})
}
