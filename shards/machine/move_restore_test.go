package machine_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// backedUp is an in-memory backup, together with the namespace's contents at the time of the backup.
type backedUp struct {
	rows    []*internalv1.MovedRow
	state   *internalv1.NamespaceState
	content map[string]string
	goesOn  bool
}

// backUp backs up the namespace, and calls the write function before exporting each part. If possible, it makes an incremental backup,
// which omits the history up to the revision in the "since" argument.
func (m *mover) backUp(since uint64, write func()) (b backedUp) {
	m.t.Helper()
	m.step(m.from, m.epoch, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW, WithoutLeases: true})
	for place := []byte(nil); b.state == nil; {
		write()
		view := m.from.rows.NewView()
		part, err := machine.Export(view, moving, &internalv1.ExportNamespace{From: place, BytesMax: m.bytesMax, Whole: true, Epoch: m.epoch, Since: since, SinceBackup: since})
		require.NoError(m.t, err)
		b.goesOn = b.goesOn || part.GetGoesOn()
		require.NoError(m.t, view.Close())
		b.rows, b.state, place = append(b.rows, part.GetRows()...), part.GetState(), part.GetTo()
		require.Empty(m.t, part.GetAnswers())
		require.Equal(m.t, b.state == nil, part.GetMore())
	}

	b.content = contentOf(m.t, m.from)
	for name := range b.content {
		if strings.HasPrefix(name, fmt.Sprint(machine.TableStoredHours, " ")) {
			delete(b.content, name)
		}
	}

	for range 10 {
		write()
	}
	m.step(m.from, m.epoch, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_STAY, Backup: b.state.GetRevision()})
	m.settle(m.from)
	return b
}

// restore restores a backup on the target shard. The "base" argument is the namespace state in the underlying full backup.
func (m *mover) restore(b backedUp, base *internalv1.NamespaceState, since time.Duration) *internalv1.NamespaceState {
	m.t.Helper()
	rows, err := machine.Restored(b.rows, 0)
	require.NoError(m.t, err)
	state, err := machine.RestoredState(0, b.state, base, time.UnixMilli(int64(m.now)), time.UnixMilli(int64(m.now)).Add(since), 0)
	require.NoError(m.t, err)
	m.step(m.to, 1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE})
	m.step(m.to, 1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE, To: []byte("all"), Rows: rows})
	m.now += 50_000 // leases must not expire during the restore
	m.expire(m.to)
	m.step(m.to, 1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_ARRIVE, From: []byte("all"), State: state})
	m.epoch = 1
	m.settle(m.to)
	return state
}

// writer returns a function that applies a random write to the namespace.
func (m *mover) writer(chance *rand.Rand) (write func()) {
	writes := 0
	return func() {
		m.t.Helper()
		writes++
		var command *internalv1.Command
		switch key := fmt.Sprint("k", chance.IntN(30)); chance.IntN(5) {
		case 0:
			command = &internalv1.Command{Operation: &internalv1.Command_Delete{
				Delete: &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte(key)}},
			}}
		case 1:
			command = &internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
				Request: &flotillav1.GrantLeaseRequest{Id: int64(writes), Ttl: &durationpb.Duration{Seconds: 60}}, LeasesMax: 1000,
			}}}
		case 2:
			command = callOf(m.t, moving, &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{Body: []byte(key)}}})
		case 3:
			command = callOf(m.t, moving, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 2, RequestId: fmt.Sprint(writes)})
		default:
			command = put(moving, 0, key, fmt.Sprint("value ", writes), fmt.Sprint(writes))
		}
		if err := m.do(m.from, m.inNamespace(command)).Err; err != nil {
			require.True(m.t, mvcc.IsRefusal(err), "%v", err)
		}
	}
}

func newBackupMover(t *testing.T, chance *rand.Rand) *mover {
	t.Helper()
	return &mover{t: t, from: levelled(t), to: levelled(t), epoch: 3, bytesMax: uint32(200 + chance.IntN(3000)), now: 1000, ahead: map[*shard]uint64{}}
}

// A restored namespace must equal the original at the time of the backup, even if it was written during the backup.
func TestRestoredNamespaceMatchesTheBackup(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		chance := rand.New(rand.NewPCG(seed, 2))
		m := newBackupMover(t, chance)
		write := m.writer(chance)
		for range 100 {
			write()
		}
		backup := m.backUp(0, write)
		m.restore(backup, backup.state, time.Hour)
		require.Equal(t, backup.content, contentOf(t, m.to), "seed %d", seed)
	}
}

// compacted compacts and purges all the namespace's history on a shard, and returns the remaining contents.
func (m *mover) compacted(at *shard) map[string]string {
	m.t.Helper()
	last := revision(m.t, m.do(at, m.inNamespace(put(moving, 0, "last", "", ""))))
	require.NoError(m.t, m.do(at, m.inNamespace(&internalv1.Command{Operation: &internalv1.Command_Compact{Compact: &flotillav1.CompactRequest{Revision: last}}})).Err)
	for more := true; more; {
		result := m.do(at, &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{PurgeSlice: &internalv1.PurgeSlice{EventsMax: 7}}})
		require.NoError(m.t, result.Err)
		response, ok := result.Response.(*internalv1.PurgeSliceResponse)
		require.True(m.t, ok)
		more = response.GetMore()
	}
	content := contentOf(m.t, at)
	for name, value := range content {
		if strings.HasPrefix(name, `version "last"`) || value == "last" || strings.HasPrefix(name, fmt.Sprint(machine.TableStoredHours, " ")) {
			delete(content, name)
		}
	}
	return content
}

// An incremental backup must work even if the namespace was compacted and purged since the full backup. The two backups together restore
// the namespace's contents, and the restored history can be purged. If the history since the full backup is incomplete, the next backup
// must be a full backup.
func TestIncrementalBackup(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		chance := rand.New(rand.NewPCG(seed, 3))
		m := newBackupMover(t, chance)
		write := m.writer(chance)
		for range 100 {
			write()
		}

		first := m.backUp(0, write)
		require.False(t, first.goesOn)
		require.False(t, m.backUp(first.state.GetRevision()-1, func() {}).goesOn, "the namespace has no backup at that revision")
		compact := &internalv1.Command{Operation: &internalv1.Command_Compact{Compact: &flotillav1.CompactRequest{Revision: first.state.GetRevision()}}}
		require.NoError(t, m.do(m.from, m.inNamespace(compact)).Err)

		purge := &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{PurgeSlice: &internalv1.PurgeSlice{EventsMax: uint32(1 + chance.IntN(100))}}}
		require.NoError(t, m.do(m.from, purge).Err)
		for range 50 {
			write()
		}

		second := m.backUp(first.state.GetRevision(), func() {})
		require.True(t, second.goesOn)
		var rows []*internalv1.MovedRow
		for _, row := range first.rows {
			if machine.IsHistory(row) {
				rows = append(rows, row)
			}
		}

		second.rows = append(rows, second.rows...)
		want := m.compacted(m.from)
		require.False(t, m.backUp(first.state.GetRevision(), func() {}).goesOn, "the changes since the first backup have been purged")
		m.restore(second, first.state, time.Minute)
		restored := contentOf(t, m.to)
		for name, value := range second.content {
			require.Equal(t, value, restored[name], "seed %d: %s", seed, name)
		}
		require.Equal(t, want, m.compacted(m.to), "seed %d", seed)
	}
}

// After a restore, revisions and fencing tokens must exceed any that could have been issued since the backup. The lost revisions
// must be unreadable, and leases must have their full TTL.
func TestRestoredNamespaceSkipsLostRevisions(t *testing.T) {
	t.Parallel()
	m := &mover{t: t, from: levelled(t), to: levelled(t), epoch: 1, bytesMax: 1000, now: 100_000, ahead: map[*shard]uint64{}}
	require.NoError(t, m.do(m.from, m.inNamespace(&internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
		Request: &flotillav1.GrantLeaseRequest{Id: 5, Ttl: &durationpb.Duration{Seconds: 10}}, LeasesMax: 10,
	}}})).Err)
	require.NoError(t, m.do(m.from, m.inNamespace(&internalv1.Command{Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: []byte("leased"), Lease: 5}}})).Err)
	acquire := func(at *shard) uint64 {
		result := m.do(at, m.inNamespace(callOf(t, moving, &flotillav1.AcquireLockRequest{Name: fmt.Sprint("lock ", m.now), Lease: 5})))
		require.NoError(t, result.Err)
		answer, ok := result.Response.(*internalv1.CallAnswer)
		require.True(t, ok)
		var acquired flotillav1.AcquireLockResponse
		require.NoError(t, proto.Unmarshal(answer.GetAnswer(), &acquired))
		return acquired.GetToken()
	}
	token := acquire(m.from)
	m.now += 9000
	backup := m.backUp(0, func() {})
	state := m.restore(backup, backup.state, 2*time.Second)
	at := backup.state.GetRevision()
	require.Equal(t, at+1_002_000_000, state.GetRevision())
	require.Equal(t, at+1_002_000_001, revision(t, m.do(m.to, put(moving, 1, "k", "v", ""))))
	require.Greater(t, acquire(m.to), token+1_002_000_000)

	view := m.to.rows.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	row, _, err := view.Row(machine.TableState, moving, nil)
	require.NoError(t, err)
	stored, _, err := machine.DecodeNamespaceState(row)
	require.NoError(t, err)
	for read, readable := range map[uint64]bool{at: true, at + 1: false, at + 1_001_999_999: false, at + 1_002_000_000: true} {
		_, err := mvcc.Get(view.Namespace(moving), &stored, &flotillav1.GetRequest{Key: []byte("leased"), Revision: read})
		if readable {
			require.NoError(t, err, "revision %d", read)
		} else {
			require.ErrorAs(t, err, new(*mvcc.CompactedError), "revision %d", read)
		}
	}
	has := func() bool {
		view := m.to.rows.NewView()
		defer func() { require.NoError(t, view.Close()) }()
		_, value, ok, err := view.Namespace(moving).Version([]byte("leased"), math.MaxUint64)
		require.NoError(t, err)
		version, err := mvcc.DecodeVersion(value)
		return ok && err == nil && !version.Tombstone
	}
	m.now += 9000
	m.expire(m.to)
	require.True(t, has())
	m.now += 2000
	m.expire(m.to)
	require.False(t, has())

	// A second restore of the same backup must not reuse the revisions of the first.
	again, err := machine.RestoredState(0, backup.state, backup.state, time.UnixMilli(0), time.UnixMilli(3000), 0)
	require.NoError(t, err)
	require.Greater(t, again.GetRevision(), state.GetRevision()+900_000)

	// A restore of an older backup must not reuse the revisions and tokens of an earlier restore of a newer backup.
	at2026 := time.UnixMilli(1_797_774_903_691)
	newer, err := machine.RestoredState(0, &internalv1.NamespaceState{Revision: 7_000_000_000, FencingToken: 9_000_000_000}, nil, at2026, at2026, 0)
	require.NoError(t, err)
	older, err := machine.RestoredState(0, &internalv1.NamespaceState{Revision: 10}, nil, at2026, at2026.Add(time.Second), 0)
	require.NoError(t, err)
	require.Greater(t, older.GetRevision(), newer.GetRevision())
	require.Greater(t, older.GetFencingToken(), newer.GetFencingToken())
	require.Less(t, older.GetRevision(), uint64(1)<<53, "revisions must remain safe integers in JavaScript")
}

// Invalid backup rows must be rejected before they reach a shard.
func TestInvalidBackupRowsAreRejected(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]*internalv1.MovedRow{
		"a version":   {Table: uint32(machine.TableVersions), Key: []byte("k"), Revision: 2, Value: []byte{0xff}},
		"a lease":     {Table: uint32(machine.TableLeases), Key: make([]byte, 8), Value: []byte("x")},
		"of table 99": {Table: 99},
		"of table 0":  {},
	} {
		_, err := machine.Restored([]*internalv1.MovedRow{row}, 0)
		require.ErrorContains(t, err, name)
		require.True(t, mvcc.IsRefusal(err))
	}
	for _, state := range []*internalv1.NamespaceState{nil, {Revision: math.MaxUint64}, {Revision: 1, FencingToken: math.MaxInt64}} {
		_, err := machine.RestoredState(0, state, state, time.Time{}, time.Time{}, 0)
		require.True(t, mvcc.IsRefusal(err))
	}
}

func TestStorageUsageAfterARestoreIncludesTheTimeSinceTheLastWrite(t *testing.T) {
	t.Parallel()
	const hour = uint64(time.Hour / time.Millisecond)
	backup := &internalv1.NamespaceState{AccountedMs: 10*hour + 1000, ByteMs: 5000, LiveBytes: 7}

	sameHour := &internalv1.NamespaceState{AccountedMs: 10*hour + 3000}
	rows, err := machine.ContinueUsage(sameHour, backup)
	require.NoError(t, err)
	require.Empty(t, rows)
	require.EqualValues(t, 5000+7*2000, sameHour.GetByteMs())

	later := &internalv1.NamespaceState{AccountedMs: 13*hour + 2000}
	rows, err = machine.ContinueUsage(later, backup)
	require.NoError(t, err)
	require.EqualValues(t, 7*2000, later.GetByteMs())
	var closed internalv1.StoredHour
	require.NoError(t, proto.Unmarshal(rows[0].GetValue(), &closed))
	require.Equal(t, []uint64{5 + 7*3599, 7}, []uint64{closed.GetByteSeconds(), closed.GetLiveBytes()})
}
