package registry_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

func TestInstanceMetadataSurvivesHealthChangesAndLeaseExpiry(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	instance := &flotillav1.Instance{Service: "s", Id: "i", Address: "host", Metadata: map[string]string{"a": "1", "b": ""}}
	proceduretest.Must[*flotillav1.SetServiceResponse](t, n, &flotillav1.SetServiceRequest{Service: "s", Settings: &flotillav1.ServiceSettings{KeepPercent: 50}})
	proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, &flotillav1.RegisterInstanceRequest{Instance: instance, Lease: 1})
	proceduretest.Must[*flotillav1.SetHealthResponse](t, n, &flotillav1.SetHealthRequest{Service: "s", Id: "i", Note: "busy"})
	n.EndLease(t, 1)
	n.Pass(t, 60_000)

	found := proceduretest.Must[*flotillav1.ResolveServiceResponse](t, n, &flotillav1.ResolveServiceRequest{Service: "s"}).GetInstances()
	require.Len(t, found, 1)
	require.Equal(t, instance.GetMetadata(), found[0].GetMetadata())
}
