package backup_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// batchCluster restores a limited number of tenants per call.
type batchCluster struct {
	*packedCluster
	fit   int
	calls atomic.Int64
}

func (b *batchCluster) RestoreTenants(_ context.Context, req *adminv1.RestoreTenantsRequest) (*adminv1.RestoreTenantsResponse, error) {
	b.calls.Add(1)
	response := &adminv1.RestoreTenantsResponse{}
	for i, tenant := range req.GetTenants() {
		if req.GetDryRun() || i >= b.fit {
			response.Pending = append(response.Pending, tenant.GetTenant())
		} else {
			response.Restored = append(response.Restored, tenant.GetTenant())
		}
	}
	return response, nil
}

func TestSmallTenantsAreRestoredInBatches(t *testing.T) {
	t.Parallel()
	const tenants = 100
	p, c := newPackedCarrier(t)
	clear(p.records)
	for i := range tenants {
		p.set(&adminv1.Packed{Name: fmt.Sprint("t", i), State: []byte("state of acme")})
		p.set(&adminv1.Packed{Name: fmt.Sprint("t", i, "/live")})
	}
	set := p.save(t, c)
	for _, want := range []struct{ fit, calls, alone int }{{100, 4, 0}, {50, 5, 0}, {0, 4, tenants}} {
		cluster := &batchCluster{packedCluster: p, fit: want.fit}
		c.Cluster, p.restored = cluster, nil
		plans, _, err := c.PlanCluster(t.Context(), set, true)
		require.NoError(t, err)
		apiKeys := make(map[string]bool)
		require.NoError(t, c.RestoreTenants(t.Context(), plans, func(r backup.RestoredTenant) { apiKeys[r.APIKey] = true }))
		require.Len(t, apiKeys, tenants)
		require.Empty(t, plans[0].UnconfirmedAPIKey())
		require.EqualValues(t, want.calls, cluster.calls.Load())
		require.Len(t, p.restored, want.alone)
	}
}

// lossyBatchCluster restores a batch of tenants, but its response is lost.
type lossyBatchCluster struct {
	*packedCluster
	installed []*adminv1.TenantBackup
}

func (b *lossyBatchCluster) RestoreTenants(_ context.Context, req *adminv1.RestoreTenantsRequest) (*adminv1.RestoreTenantsResponse, error) {
	b.installed = req.GetTenants()
	return nil, connect.NewError(connect.CodeInternal, errors.New("the response was lost"))
}

func TestNewAPIKeysOfRestoredTenantsSurviveALostResponse(t *testing.T) {
	t.Parallel()
	p, c := newPackedCarrier(t)
	clear(p.records)
	for _, name := range []string{"a", "b"} {
		p.set(&adminv1.Packed{Name: name, State: []byte("state of acme")})
	}
	set := p.save(t, c)
	c.Cluster = &batchCluster{packedCluster: p}
	plans, _, err := c.PlanCluster(t.Context(), set, true)
	require.NoError(t, err)
	require.Empty(t, plans[0].UnconfirmedAPIKey())
	cluster := &lossyBatchCluster{packedCluster: p}
	c.Cluster = cluster
	require.Error(t, c.RestoreTenants(t.Context(), plans, func(backup.RestoredTenant) { t.Error("no tenant was confirmed") }))
	require.Len(t, cluster.installed, 2)
	for i, tenant := range cluster.installed {
		require.Contains(t, plans[i].UnconfirmedAPIKey(), tenant.GetNewApiKey().GetId())
	}
}
