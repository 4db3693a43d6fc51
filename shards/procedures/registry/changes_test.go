package registry_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

func readSince(t *testing.T, n *proceduretest.Namespace, version uint64) *internalv1.ReadServiceResponse {
	t.Helper()
	return proceduretest.Must[*internalv1.ReadServiceResponse](t, n, &internalv1.ReadServiceRequest{Service: "orders", KnownVersion: &version})
}

func TestTheChangeLogIsBoundedAndEndsWithItsService(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	var versions []uint64
	for i := range 100 {
		register(t, n, fmt.Sprint(strings.Repeat("x", 125), i), 1)
		versions = append(versions, resolve(t, n).GetVersion())
	}
	recent := readSince(t, n, versions[97])
	require.False(t, recent.GetWhole())
	require.Len(t, recent.GetInstances(), 2)
	require.True(t, readSince(t, n, versions[50]).GetWhole())
	require.LessOrEqual(t, len(n.Rows["\x08orders"]), 2<<10)

	n.EndLease(t, 1)
	require.Empty(t, n.Rows)
}

func TestAServiceFromBeforeChangeLogsGetsOneWithItsNextChange(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	n.OldLevel = 12
	for i := range 40 {
		register(t, n, fmt.Sprint(i), 1)
	}
	require.Len(t, n.Rows, 41)
	n.OldLevel = 0
	known := resolve(t, n).GetVersion()
	register(t, n, "new", 1)
	require.Len(t, readSince(t, n, known).GetInstances(), 1)
}

func TestRegisteringAgainOnTheSameLeaseChangesOnlyWhatDiffers(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	token := register(t, n, "a", 1)
	before := resolve(t, n)
	again := &flotillav1.RegisterInstanceRequest{Instance: instance("a"), Lease: 1, FormerToken: token}
	require.Equal(t, token, proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, again).GetToken())
	require.True(t, proto.Equal(before, resolve(t, n)))

	again.Instance.Health = flotillav1.Health_HEALTH_WARNING
	require.Equal(t, token, proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, again).GetToken())
	require.NotEqual(t, before.GetVersion(), resolve(t, n).GetVersion())

	again.Lease = 2
	require.NotEqual(t, token, proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, again).GetToken())
	n.EndLease(t, 2)
	require.Empty(t, n.Rows)
}
