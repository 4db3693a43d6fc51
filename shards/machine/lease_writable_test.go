package machine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/tenancy"
)

// writing restricts a command's caller to writing keys with the given prefixes.
func writing(c *internalv1.Command, prefixes ...string) *internalv1.Command {
	c.Writable = &internalv1.KeyPrefixes{}
	for _, prefix := range prefixes {
		c.Writable.Prefixes = append(c.Writable.Prefixes, []byte(prefix))
	}
	return c
}

// touching restricts a command's caller to objects, such as locks, whose names have one of the given prefixes. The procedure argument
// selects the kind of object.
func touching(c *internalv1.Command, procedure uint32, prefixes ...string) *internalv1.Command {
	c.Touchable = append(c.Touchable, &internalv1.ProcedureNames{
		Procedure: procedure, Names: writing(&internalv1.Command{}, prefixes...).GetWritable(),
	})
	return c
}

// inTxn wraps a put in two nested transactions.
func inTxn(c *internalv1.Command) *internalv1.Command {
	inner := &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Put{Put: c.GetPut()}}}}
	c.Operation = &internalv1.Command_Txn{Txn: &flotillav1.TxnRequest{
		Success: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Txn{Txn: inner}}},
	}}
	return c
}

func requireLeaseDenied(t *testing.T, err error, why ...any) {
	t.Helper()
	var denied *tenancy.LeaseKeysError
	require.ErrorAs(t, err, &denied, why...)
	require.Equal(t, tenancy.ActionWrite, denied.Action)
	require.True(t, mvcc.IsRefusal(err))
}

// A caller can attach a key to a lease, or revoke the lease, only if it may write all the lease's keys.
func TestUsingALeaseRequiresWriteAccessToItsKeys(t *testing.T) {
	t.Parallel()
	for _, restarts := range []bool{false, true} {
		s := newShard(t)
		again := func() {
			if restarts {
				s.load()
			}
		}

		s.entry(0, grant(1, 7, time.Minute), putOn(1, 7, "a/1"), putOn(1, 7, "a/2"), putOn(1, 7, "c/1"))
		before := s.keys(1)
		for name, c := range map[string]*internalv1.Command{
			"nothing":                      writing(revoke(1, 7)),
			"another prefix":               writing(revoke(1, 7), "b/"),
			"a part":                       writing(revoke(1, 7), "a/"),
			"a part and more":              writing(revoke(1, 7), "a/", "b/"),
			"some keys of each":            writing(revoke(1, 7), "a/1", "c/"),
			"put":                          writing(putOn(1, 7, "b/1"), "b/"),
			"put what is there":            writing(putOn(1, 7, "a/1"), "a/"),
			"put in a transaction":         writing(inTxn(putOn(1, 7, "b/1")), "b/"),
			"a key and not what is behind": writing(putOn(1, 7, "a/1"), "a/", "c/1\x00"),
		} {
			requireLeaseDenied(t, s.entry(1, c)[0].Err, name)
			require.Equal(t, before, s.keys(1), "%s: a rejected command changes nothing", name)
			again()
		}
		require.NoError(t, s.entry(1, writing(putOn(1, 7, "a/3"), "a/", "c"))[0].Err)

		again()
		require.NoError(t, s.entry(1, writing(putOn(1, 7, "a/4"), "a/", "c"))[0].Err)
		require.NoError(t, s.entry(1, putOn(1, 7, "d"))[0].Err, "a caller with full write access may attach any key")
		again()
		requireLeaseDenied(t, s.entry(1, writing(putOn(1, 7, "a/5"), "a/", "c"))[0].Err, "another caller attached a key meanwhile")
		require.NoError(t, s.entry(1, put(1, 1, "d", "v", ""))[0].Err)

		again()
		require.NoError(t, s.entry(1, writing(putOn(1, 7, "a/5"), "a/", "c"))[0].Err, "the other caller's key has been detached")
		require.NoError(t, s.entry(1, writing(revoke(1, 7), "a/", "c/"))[0].Err)
		require.Equal(t, "revision 10: d@0", s.keys(1))
	}
}

func TestUsingALeaseWithoutKeysRequiresNoWriteAccess(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, grant(1, 7, time.Minute), grant(1, 8, time.Minute), grant(2, 7, time.Minute), putOn(2, 7, "k"))
	require.NoError(t, s.entry(1, writing(revoke(1, 7)))[0].Err)
	require.NoError(t, s.entry(1, writing(putOn(1, 8, "\xff\xff1"), "\xff"))[0].Err)
	require.NoError(t, s.entry(1, writing(putOn(1, 8, "\xff\xff2"), "\xff\xff"))[0].Err)
	// A new lease must not inherit the cached permission check of an earlier lease with the same ID.
	require.NoError(t, s.entry(1, revoke(1, 8), grant(1, 8, time.Minute), putOn(1, 8, "x"))[2].Err)
	requireLeaseDenied(t, s.entry(1, writing(putOn(1, 8, "\xff\xff3"), "\xff\xff"))[0].Err)
}

// A caller without write permissions can renew a lease, and expiry deletes all the lease's keys regardless of permissions.
func TestRenewalAndExpiryRequireNoWriteAccess(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, grant(1, 7, time.Second), putOn(1, 7, "a"))
	require.Equal(t, []int64{1}, ttls(t, s.entry(500, writing(keepAlive(1, 7)))[0]))
	require.EqualValues(t, 1, s.expire(endMS(500, 1), 10, 10).GetKeys())
}

// lookedAt is a batch that counts the rows visited by scans.
type lookedAt struct {
	machine.Batch
	rows *int
}

func (l lookedAt) Rows(table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator {
	return lookedAtIterator{l.Batch.Rows(table, ns, start, end), l.rows}
}

type lookedAtIterator struct {
	machine.RowIterator
	rows *int
}

func (l lookedAtIterator) Next() bool {
	*l.rows++
	return l.RowIterator.Next()
}

// The cost of the permission check must not grow with the number of keys on the lease, whether the check passes or fails.
func TestPermissionCheckOnALargeLeaseReadsFewKeys(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	commands := []*internalv1.Command{grant(1, 7, time.Minute)}
	for i := range machine.LeaseKeysMax - 10 {
		commands = append(commands, putOn(1, 7, fmt.Sprintf("%c/%d", "ab"[i%2], i)))
	}

	s.entry(0, commands...)
	looked := func(c *internalv1.Command) (rows int, err error) {
		batch := s.rows.NewBatch()
		defer func() { require.NoError(t, batch.Close()) }()
		s.index++
		results, err := s.machine.Apply(lookedAt{batch, &rows}, s.index, encodeEntry(t, 1, c), nil)
		require.NoError(t, err)
		_, err = s.machine.Finish(batch, nil)
		require.NoError(t, err)
		require.NoError(t, batch.Commit())
		return rows, results[0].Err
	}

	rows, err := looked(writing(putOn(1, 7, "a/x"), "a/", "b/", "c/"))
	require.NoError(t, err)
	require.LessOrEqual(t, rows, 3, "one row for each prefix that has keys, plus one")
	rows, err = looked(writing(putOn(1, 7, "a/y"), "a/", "b/", "c/"))
	require.NoError(t, err)
	require.Zero(t, rows, "the result of the check is cached")

	for _, c := range []*internalv1.Command{writing(putOn(1, 7, "a/z"), "a/"), writing(revoke(1, 7), "a/")} {
		rows, err = looked(c)
		requireLeaseDenied(t, err)
		require.LessOrEqual(t, rows, 2)
	}

	rows, err = looked(putOn(1, 7, "z"))
	require.NoError(t, err)
	require.Zero(t, rows, "a caller with full write access needs no check")
}

// Checking the permissions on a lease can take one seek per permitted prefix, and a transaction can use many leases. A transaction
// that could need too many seeks must be rejected, whether or not the replica has cached the checks.
func TestLeasePermissionChecksPerTransactionAreLimited(t *testing.T) {
	t.Parallel()
	var prefixes []string
	for i := range tenancy.PermissionsMax {
		prefixes = append(prefixes, fmt.Sprintf("%02d/", i))
	}
	txn := func(puts int) *internalv1.Command {
		req := &flotillav1.TxnRequest{}
		for i := range puts {
			one := &flotillav1.PutRequest{Key: fmt.Appendf(nil, "00/%d", i), Lease: int64(i%2 + 1)}
			req.Success = append(req.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: one}})
		}
		return writing(&internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Txn{Txn: req}}, prefixes...)
	}
	s := newShard(t)
	s.entry(0, grant(1, 1, time.Minute), grant(1, 2, time.Minute))
	require.NoError(t, s.entry(1, txn(252))[0].Err)
	for range 2 {
		var large *mvcc.TooLargeError
		require.ErrorAs(t, s.entry(1, txn(253))[0].Err, &large)
		require.Equal(t, "lease_looks_max", large.Limit)
		s.load()
	}
}

// note returns a command for the test-only procedure NotesID. The command attaches an object with the given name to the lease whose
// ID is the first byte of that name.
func note(t *testing.T, name string) *internalv1.Command {
	t.Helper()
	return callOf(t, 1, &internalv1.Call{Request: []byte(name)})
}

// To use a lease, a caller needs permission for every object that is attached to it. That must also hold for the objects of a newly added
// procedure (a state machine module, like those for locks and queues). The error must name the permission that this procedure declares.
func TestEachStateMachineModuleDeclaresThePermissionForItsLeasedObjects(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, grant(1, 'a', time.Hour), lockOn(t, 1, 'a', "x", ""), note(t, "a1"))
	for name, c := range map[string]*internalv1.Command{
		"nothing": touching(revoke(1, 'a'), machine.NotesID), "others": touching(putOn(1, 'a', "k"), machine.NotesID, "b"),
		"the locks": touching(touching(lockOn(t, 1, 'a', "y", ""), lock.ID, "x"), machine.NotesID, "a2"),
	} {
		var denied *tenancy.LeaseKeysError
		require.ErrorAs(t, s.entry(1, c)[0].Err, &denied, name)
		require.Equal(t, tenancy.ActionQueueReceive, denied.Action)
	}
	require.NoError(t, s.entry(1, touching(revoke(1, 'a'), machine.NotesID, "a"))[0].Err)
}

// Work that the state machine starts itself is never rejected. When a timer fires or a lease ends, the state machine can attach an object
// even to a lease that is full and holds locks.
func TestBackgroundWorkIsNeverRejected(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	full := []*internalv1.Command{grant(1, 'a', time.Hour), grant(1, 'b', time.Hour), lockOn(t, 1, 'b', "x", ""), note(t, "a1"), note(t, "a2")}
	for i := range machine.LeaseKeysMax - 1 {
		full = append(full, putOn(1, 'b', fmt.Sprint(i)))
	}

	for _, r := range s.entry(0, full...) {
		require.NoError(t, r.Err)
	}
	var large *mvcc.TooLargeError
	require.ErrorAs(t, s.entry(1, note(t, "b0"))[0].Err, &large)

	held := func() uint64 {
		view := s.rows.NewView()
		defer func() { require.NoError(t, view.Close()) }()
		row, _, err := view.Row(machine.TableLeases, 0, machine.LeaseKey(1, 'b'))
		require.NoError(t, err)
		lease, err := machine.DecodeLease(row)
		require.NoError(t, err)
		return lease.Held
	}
	require.EqualValues(t, 1, held())

	s.expire(1000, 10, 10)
	require.EqualValues(t, 3, held(), "after the timer has fired")
	require.NoError(t, s.entry(1001, within(1, 1, touching(revoke(1, 'a'), lock.ID)))[0].Err)
	require.EqualValues(t, 5, held(), "after the other lease was revoked")
}
