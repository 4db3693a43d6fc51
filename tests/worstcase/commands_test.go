package worstcase_test

import (
	"strconv"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

func commandCases() []worstCase {
	return []worstCase{
		{
			name: "many namespaces", n: 200, full: 10_000,
			bounds: bounds{
				"CompactAged": background, "PurgeSlice": background, "SetMark": few, "RaiseLevel": few, "RowSlice": few,
				"ReleaseNamespace": few,
			},
			run: func(s *shard, n int) {
				for i := range 3 * n {
					s.namespace = tenancy.NamespaceID(1 + i%n)
					if s.fill(1, 200, 0); i%n == n-1 {
						s.advance(time.Hour)
					}
				}
				s.measure()
				s.do(&internalv1.SetMark{Mark: &internalv1.Mark{Number: 1}}, &internalv1.RaiseLevel{Level: s.level}, &internalv1.RowSlice{BytesMax: 1 << 20}, &internalv1.ReleaseNamespace{})
				s.repeat(&internalv1.CompactAged{BeforeMs: s.timeMS, NamespacesMax: 1024})
				s.repeat(&internalv1.PurgeSlice{EventsMax: 512})
			},
		},
		{
			name: "upgrading a shard with large values", n: 30, full: 3000,
			bounds: bounds{"ExpireLeases": background},
			run: func(s *shard, n int) {
				s.startAt(work.Level - 1)
				s.fill(100*n, 10, 0)
				s.namespace++
				s.fill(n, 100_000, 0)
				for range 3 * n {
					s.namespace++
					s.fill(1, machine.LargeVersionBytes, 0)
				}
				s.measure()
				s.pass(0)
				require.Equal(s.tb, 4*n, s.countRows(machine.TableHeads))
			},
		},
		{
			name: "dropping a namespace", n: 300, full: 100_000,
			bounds: bounds{"DropNamespaceSlice": background},
			run: func(s *shard, n int) {
				s.populate(n)
				s.measure()
				s.epoch++
				s.repeat(&internalv1.DropNamespaceSlice{RowsMax: 2000})
			},
		},
		{
			name: "moving a namespace", n: 300, full: 100_000,
			bounds: bounds{"MoveNamespace": background + leasesMax, "DropNamespaceSlice": background},
			run: func(s *shard, n int) {
				s.populate(n)
				s.measure()
				s.move()
			},
		},
		{
			name: "moving a namespace with unfinished work", n: 300, full: 100_000,
			bounds: bounds{"MoveNamespace": background, "AckMessages": slice, "DropNamespaceSlice": background},
			run: func(s *shard, n int) {
				n += 2000 // too many messages to release inline when the lease is revoked
				s.send(n, plain(200))
				receipts := s.receive(n, s.lease())
				s.do(&flotillav1.RevokeLeaseRequest{Id: 1})
				s.measure()
				s.move()
				ack := &flotillav1.AckMessagesRequest{Queue: "q", Receipts: receipts[n-1:]}
				require.NotNil(s.tb, call[*flotillav1.AckMessagesResponse](s, ack).GetResults()[0].GetError())
				s.requireReady("q", n)
			},
		},
		{
			name: "invalidating the locks and receipts of a restored namespace", n: 300, full: 100_000,
			bounds: bounds{"MoveNamespace": background},
			run: func(s *shard, n int) {
				s.send(n, plain(200))
				s.receive(n, s.lease())
				for i := range n - 1 {
					s.do(&flotillav1.AcquireLockRequest{Name: strconv.Itoa(i / 2), Lease: s.lease(), LineUp: true})
				}
				s.do(&internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
				s.do(&internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_STAY}) // leaves the namespace in the state that a restore would
				s.measure()
				s.repeat(&internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_INVALIDATE})
				s.requireReady("q", n)
			},
		},
		{
			name: "invalidating the locks and receipts after a loss of writes", n: 300, full: 100_000,
			bounds: bounds{"SkipLost": background},
			run: func(s *shard, n int) {
				s.send(n, plain(200))
				s.receive(n, s.lease())
				for i := range n - 1 {
					s.do(&flotillav1.AcquireLockRequest{Name: strconv.Itoa(i / 2), Lease: s.lease(), LineUp: true})
				}
				s.measure()
				skip := &internalv1.SkipLost{Floor: 1 << 50, NamespaceIds: []uint64{uint64(s.namespace)}}
				for entries := 0; call[*internalv1.SkipLostResponse](s, skip).GetFinished() == 0; entries++ {
					require.Less(s.tb, entries, 100_000, "it makes no progress")
				}
				s.requireReady("q", n)
			},
		},
	}
}

// leasesMax is the lease quota of the standard tenant plan. It is added to the work limit of a namespace move, because a move pauses or
// resumes all of the namespace's leases in one command.
const leasesMax = 100_000

// countRows counts a table's rows in all namespaces up to the current one.
func (s *shard) countRows(table machine.Table) (count int) {
	view := s.rows.NewView()
	for id := range s.namespace {
		it := view.Rows(table, id+1, nil, nil)
		for it.Next() {
			count++
		}
		require.NoError(s.tb, it.Close())
	}
	require.NoError(s.tb, view.Close())
	return count
}

// populate creates n keys, leases and timers.
func (s *shard) populate(n int) {
	s.fill(n, 200, 0)
	s.send(n, func(int) *flotillav1.NewMessage { return &flotillav1.NewMessage{Delay: durationpb.New(time.Hour)} })
	for range n {
		s.lease()
	}
}

// move moves the namespace off the shard and back, so that one shard runs the steps of both the source and the destination.
func (s *shard) move() {
	var parts []*internalv1.MoveNamespace
	var from []byte
	export := func() {
		view := s.rows.NewView()
		defer func() { require.NoError(s.tb, view.Close()) }()
		for more := true; more; {
			part, err := machine.Export(view, s.namespace, &internalv1.ExportNamespace{From: from, BytesMax: 256 << 10})
			require.NoError(s.tb, err)
			parts = append(parts, &internalv1.MoveNamespace{
				Step: internalv1.MoveStep_MOVE_STEP_RECEIVE, From: from, To: part.GetTo(), Rows: part.GetRows(), State: part.GetState(),
			})
			from, more = part.GetTo(), part.GetMore()
		}
	}
	s.do(&internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
	export()
	s.epoch++
	s.do(&internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
	export()
	s.repeat(&internalv1.DropNamespaceSlice{RowsMax: 2000, Moved: true})

	s.epoch++
	parts[len(parts)-1].Step = internalv1.MoveStep_MOVE_STEP_ARRIVE
	for _, part := range parts {
		s.do(part)
	}
	s.repeat(&internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SETTLE, RowsMax: 2000})
}
