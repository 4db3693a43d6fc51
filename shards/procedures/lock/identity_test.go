package lock_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// During an upgrade, a replica must store the same rows as a replica of the older version, which does not know the request's
// process field.
func TestClientProcessFieldIsIgnoredBelowFeatureLevel10(t *testing.T) {
	t.Parallel()
	with, without := newNamespace(), newNamespace()
	with.OldLevel, without.OldLevel = 9, 9
	with.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Process: &flotillav1.ClientProcess{Host: strings.Repeat("h", 256)}})
	without.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1})
	require.Equal(t, without.Rows, with.Rows)
}

func TestClientHostAndProcessNamesHaveASizeLimit(t *testing.T) {
	t.Parallel()
	n, longest := newNamespace(), strings.Repeat("x", 255)
	for limit, p := range map[string]*flotillav1.ClientProcess{"process_host_bytes_max": {Host: longest + "x"}, "process_name_bytes_max": {Name: longest + "x"}} {
		_, err := n.Do(t, &flotillav1.CampaignRequest{Name: "a", Lease: 1, Process: p})
		require.ErrorContains(t, err, limit)
		require.Empty(t, n.Rows)
	}
	p := &flotillav1.ClientProcess{Host: longest, Name: longest}
	p.ProtoReflect().SetUnknown(protowire.AppendString(protowire.AppendTag(nil, 99, protowire.BytesType), "from a newer client"))
	n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Process: p})
	stored := must[*flotillav1.GetLockResponse](t, n, &flotillav1.GetLockRequest{Name: "a"}).GetLock().GetHolders()[0].GetProcess()
	require.Equal(t, longest, stored.GetHost())
	require.Empty(t, stored.ProtoReflect().GetUnknown())
}
