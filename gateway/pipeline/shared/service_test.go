package shared

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

type (
	resolveRequest  = flotillav1.ResolveServiceRequest
	resolveResponse = flotillav1.ResolveServiceResponse
)

func registration(number int, zone string, lease int64) *flotillav1.RegisterInstanceRequest {
	return &flotillav1.RegisterInstanceRequest{
		Lease: lease, Instance: &flotillav1.Instance{Service: "orders", Id: fmt.Sprint("instance-", number), Address: "10.0.0.1", Zone: zone},
	}
}

// serviceOf returns a shard with a service whose instances are in zone a, and the service's version.
func serviceOf(t *testing.T, instances int) (*shard, *uint64) {
	t.Helper()
	s := newShard(t, registry.ID)
	for number := range instances {
		s.do(registration(number, "a", 1))
	}
	return s, new(s.resolve(nil).GetVersion())
}

// resolve reads a list from the state machine, with the filters of a request.
func (s *shard) resolve(filters *resolveRequest) *resolveResponse {
	response, _ := s.do(&resolveRequest{Service: "orders", Healthy: filters.GetHealthy(), Zone: filters.GetZone()}).(*resolveResponse)
	return response
}

func TestOneSmallReadServesAllWatchersOfALargeService(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, version := serviceOf(t, 500)
		node := newNode()
		var clients []*client
		for range 200 {
			clients = append(clients, s.join(node, &resolveRequest{Service: "orders", KnownVersion: version, AcceptChanges: true}, true))
		}
		settle()
		require.Len(t, s.waits, 1)

		s.reads, s.bytesRead = 0, 0
		s.do(registration(500, "a", 1))
		s.do(&flotillav1.DeregisterInstanceRequest{Service: "orders", Id: "instance-7"})
		settle()
		require.Equal(t, 1, s.reads, "related changes are gathered")
		require.Less(t, s.bytesRead, 200)
		var got resolveResponse
		first := clients[0].next(t, &got)
		require.Equal(t, []string{"instance-7"}, got.GetRemovedIds())
		require.Len(t, got.GetInstances(), 1)
		for _, c := range clients[1:] {
			require.Same(t, first, c.next(t, &got))
		}

		for _, c := range clients {
			c.Close()
		}
		require.Empty(t, s.waits)
		require.Positive(t, node.buffer.Bytes())
		<-time.After(idleFor + time.Second)
		require.Zero(t, node.buffer.Bytes())
		node.mu.Lock()
		defer node.mu.Unlock()
		require.Empty(t, node.tenants)
	})
}

func TestNotesAndFilteredChangesWakeNobody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, version := serviceOf(t, 40)
		c := s.join(newNode(), &resolveRequest{Service: "orders", Zone: "a", KnownVersion: version, AcceptChanges: true}, true)
		settle()
		var got resolveResponse
		for i := range 100 {
			s.do(&flotillav1.SetHealthRequest{Service: "orders", Id: "instance-1", Note: fmt.Sprint("note ", i), Token: s.resolve(nil).GetInstances()[1].GetToken()})
			s.do(registration(100+i%3, "b", 2))
			settle()
			require.Nil(t, c.next(t, &got))
		}
		s.do(registration(2, "b", 2)) // it leaves the zone
		settle()
		require.NotNil(t, c.next(t, &got))
		require.Equal(t, []string{"instance-2"}, got.GetRemovedIds())
		require.Len(t, got.GetInstances(), 1)
		require.Equal(t, "note 99", got.GetInstances()[0].GetHealthNote())
	})
}

func TestARestartedNodeSendsOnlyWhatAWatcherMissed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, version := serviceOf(t, 300)
		s.do(registration(300, "a", 1))
		node := newNode()
		returning := s.join(node, &resolveRequest{Service: "orders", KnownVersion: version, AcceptChanges: true}, false)
		starting := s.join(node, &resolveRequest{Service: "orders", AcceptChanges: true, Compression: flotillav1.Compression_COMPRESSION_GZIP_PROTO}, false)
		settle()
		var got resolveResponse
		returning.next(t, &got)
		require.Equal(t, *version, got.GetBaseVersion())
		require.Len(t, got.GetInstances(), 1)
		sent := starting.next(t, &got)
		require.Len(t, got.GetInstances(), 301)
		require.Less(t, len(sent.Answer.GetAnswer()), proto.Size(&got)/4)
	})
}

func TestAReadSeesAChangeThatTheWaitHasNotReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, version := serviceOf(t, 3)
		node := newNode()
		waiting := s.join(node, &resolveRequest{Service: "orders", KnownVersion: version}, true)
		settle()
		outside(func() { proceduretest.Must[proto.Message](t, s.ns, registration(3, "a", 1)) }) // the signal is lost
		reading := s.join(node, &resolveRequest{Service: "orders"}, false)
		settle()
		for _, c := range []*client{reading, waiting} {
			var got resolveResponse
			c.next(t, &got)
			require.Len(t, got.GetInstances(), 4)
		}
	})
}

func TestWatchersGoToTheShardIfTheCopyFails(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(s *shard){
		"a read fails": func(s *shard) {
			s.failure = errors.New("no leader")
			s.do(registration(1, "a", 1))
		},
		"the wait fails": func(s *shard) {
			for _, done := range s.waits {
				done(errors.New("cut off"))
			}
		},
		"it outgrows the tenant's share": func(s *shard) {
			for number := range 300 {
				s.do(registration(number, "a", 1))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, version := serviceOf(t, 1)
				node := New(unread.New(1 << 20))
				c := s.join(node, &resolveRequest{Service: "orders", KnownVersion: version}, true)
				settle()
				c.woken.Store(false)
				fail(s)
				settle()
				require.True(t, c.woken.Load())
				_, err := c.Next(t.Context())
				require.ErrorIs(t, err, ErrBypass)
				require.Less(t, node.buffer.Bytes(), 2*copyBytes)
			})
		})
	}
}

func TestAFewLargeInstancesWaitForASlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, version := serviceOf(t, 40)
		for number := range 40 {
			large := registration(number, "a", 1)
			large.Instance.Metadata = map[string]string{"padding": strings.Repeat("x", 3000)}
			s.do(large)
		}
		node := newNode()
		for _, known := range []*uint64{nil, version} {
			require.True(t, node.building.Try("other"))
			c := s.join(node, &resolveRequest{Service: "orders", KnownVersion: known, AcceptChanges: true}, false)
			settle()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := c.Next(ctx)
			cancel()
			require.ErrorIs(t, err, ErrBypass)
			node.building.End("other")
			require.NotNil(t, c.next(t, &resolveResponse{}))
		}
	})
}

func TestIdleCopiesMakeSpaceForWatchedOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, node := newShard(t, registry.ID), New(unread.New(1<<20))
		var clients []*client
		for number := 0; ; number++ {
			c := s.join(node, &resolveRequest{Service: fmt.Sprint("service-", number)}, true)
			if settle(); c.Watcher == nil {
				break
			}
			clients = append(clients, c)
		}
		require.LessOrEqual(t, node.buffer.Bytes(), 1<<20/4/2)
		clients[0].Close()
		require.NotNil(t, s.join(node, &resolveRequest{Service: "orders"}, true).Watcher)
	})
}

// A serviceClient keeps a list as the SDKs do.
type serviceClient struct {
	*client
	request *resolveRequest
	list    map[string]*flotillav1.Instance
	// differences counts the responses that were not whole lists.
	differences int
}

// receive applies the next response, if there is one.
func (c *serviceClient) receive(t *testing.T) {
	t.Helper()
	var got resolveResponse
	response := c.next(t, &got)
	if response == nil {
		return
	}
	if got.BaseVersion == nil {
		clear(c.list)
	} else {
		require.Equal(t, c.request.GetKnownVersion(), got.GetBaseVersion())
		c.differences++
	}
	for _, id := range got.GetRemovedIds() {
		delete(c.list, id)
	}
	for _, i := range got.GetInstances() {
		c.list[i.GetId()] = i
	}
	c.Follow(response)
	require.Equal(t, got.GetVersion(), c.request.GetKnownVersion())
}

func describe(instances []*flotillav1.Instance, withNotes bool) (lines []string) {
	for _, i := range instances {
		line := fmt.Sprint(i.GetId(), " ", i.GetToken(), i.GetZone(), i.GetHealth(), i.GetLease(), i.GetDoubtful())
		if withNotes {
			line += i.GetHealthNote()
		}
		lines = append(lines, line)
	}
	slices.Sort(lines)
	return lines
}

func changeAtRandom(t *testing.T, random *rand.Rand, ns *proceduretest.Namespace, size int) {
	t.Helper()
	number := random.IntN(size)
	id := fmt.Sprint("instance-", number)
	switch kind := random.IntN(100); {
	case kind < 55:
		proceduretest.Must[proto.Message](t, ns, registration(number, string(rune('a'+random.IntN(2))), 1+random.Int64N(4)))
	case kind < 80:
		_, err := ns.Do(t, &flotillav1.SetHealthRequest{Service: "orders", Id: id, Health: flotillav1.Health(1 + 2*random.IntN(2)), Note: fmt.Sprint(random.IntN(9))})
		require.True(t, err == nil || errors.Is(err, registry.ErrNoInstance), err)
	case kind < 94:
		proceduretest.Must[proto.Message](t, ns, &flotillav1.DeregisterInstanceRequest{Service: "orders", Id: id})
	case kind < 96:
		ns.EndLease(t, 1+random.Int64N(4))
	case kind < 98:
		proceduretest.Must[proto.Message](t, ns, &flotillav1.SetServiceRequest{Service: "orders", Settings: &flotillav1.ServiceSettings{KeepPercent: 20 * random.Uint32N(2)}})
	default:
		ns.Pass(t, 40_000)
	}
}

// Clients read slowly, and move between nodes that have seen different versions or have just started.
func TestEveryListEqualsTheStateMachinesAtTheSameVersion(t *testing.T) {
	t.Parallel()
	for seed, size := range []int{2, 60, 60, 150} {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(uint64(seed), 0))
				s, nodes := newShard(t, registry.ID), []*Copies{newNode(), newNode(), newNode()}
				var clients []*serviceClient
				for i := range 6 {
					request := &resolveRequest{Service: "orders", Healthy: i%3 == 1, AcceptChanges: i > 0, Compression: flotillav1.Compression(i % 2)}
					if i%3 == 2 {
						request.Zone = "a"
					}
					clients = append(clients, &serviceClient{client: s.join(nodes[0], request, true), request: request, list: map[string]*flotillav1.Instance{}})
				}
				for range 150 {
					s.change(func(ns *proceduretest.Namespace) {
						for range []int{1, 1, 2, 5, size}[random.IntN(5)] {
							changeAtRandom(t, random, ns, size)
						}
					})
					if random.IntN(20) == 0 {
						nodes[random.IntN(len(nodes))] = newNode()
					}
					for _, c := range clients {
						if random.IntN(4) == 0 {
							c.Close()
							c.client = s.join(nodes[random.IntN(len(nodes))], c.request, true)
						}
					}
					settle()
					for _, c := range clients {
						if random.IntN(3) == 0 {
							continue
						}
						c.receive(t)
						// A watcher that was left at an older version may only lack notes.
						want := s.resolve(c.request)
						current := c.request.GetKnownVersion() == want.GetVersion()
						require.Equal(t, describe(want.GetInstances(), current), describe(slices.Collect(maps.Values(c.list)), current))
					}
				}
				require.Zero(t, clients[0].differences)
				require.Positive(t, clients[3].differences)
			})
		})
	}
}

func TestWatcherOfAReplacedClusterGetsTheWholeList(t *testing.T) {
	t.Parallel()
	for _, instances := range []int{40, 41} { // the new cluster has made as many changes as the old one, or more
		synctest.Test(t, func(t *testing.T) {
			old, version := serviceOf(t, 40)
			replacement := newShard(t, registry.ID)
			replacement.ns.Time = old.ns.Time + 60_000
			for number := range instances {
				replacement.do(registration(100+number, "a", 1))
			}
			c := replacement.join(newNode(), &resolveRequest{Service: "orders", KnownVersion: version, AcceptChanges: true}, true)
			defer c.Close()
			settle()
			var got resolveResponse
			require.NotNil(t, c.next(t, &got), "the watcher keeps the old cluster's list")
			require.Nil(t, got.BaseVersion, "the watcher gets a difference from a list that it does not have")
			require.Len(t, got.GetInstances(), instances)
		})
	}
}

func TestDifferencesContinueWhenTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _ := serviceOf(t, 40)
		s.ns.Time += 3_600_000
		s.do(registration(40, "a", 1))
		node, version := newNode(), s.resolve(nil).GetVersion()
		s.ns.Time -= 3_600_000
		for number := 41; number < 50; number++ {
			c := s.join(node, &resolveRequest{Service: "orders", KnownVersion: new(version), AcceptChanges: true}, true)
			settle()
			s.do(registration(number, "a", 1))
			settle()
			var got resolveResponse
			require.NotNil(t, c.next(t, &got))
			require.Equal(t, version, got.GetBaseVersion())
			require.Len(t, got.GetInstances(), 1)
			version = got.GetVersion()
			c.Close()
		}
	})
}
