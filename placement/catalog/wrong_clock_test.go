package catalog_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/shardstest"
)

func TestExpiredDataIsDeletedOnlyAfterAMajorityConfirmsTheTime(t *testing.T) {
	t.Parallel()
	ctx, host := t.Context(), catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2))
	c := catalogtest.New(t, host, 2)
	require.NoError(t, c.CreateTenant(ctx, "acme"))
	require.NoError(t, c.CreateTenant(ctx, "deleted"))
	_, err := c.DeleteTenant(ctx, "deleted", time.Hour)
	require.NoError(t, err)
	acme, err := c.Tenant(ctx, "acme")
	require.NoError(t, err)

	type counts struct{ hours, sessions, dueTenants int }
	use := func(person string, now time.Time) counts {
		row := usage.Row{Tenant: acme.Usage.Tenant, Hour: uint64(now.Unix()) / 3600, Boot: "a", Usage: &flotillav1.Usage{Requests: 1}, First: true}
		require.NoError(t, c.WriteUsage(ctx, []usage.Row{row}))
		record := &internalv1.SSOSessionRecord{Subject: person, ExpireTimeMs: uint64(now.Add(time.Hour).UnixMilli())}
		require.NoError(t, c.CreateSession(ctx, "acme", signin.Session{SSOSessionRecord: record, ID: person}, "signed in"))
		hours, err := c.Usage(ctx, acme.Usage, 0, 1<<30)
		require.NoError(t, err)
		sessions, err := c.Sessions(ctx, "acme")
		require.NoError(t, err)
		due, err := c.DueTenants(ctx, 10)
		require.NoError(t, err)
		return counts{len(hours), len(sessions), len(due)}
	}
	use("ann", time.Now())

	ahead := clustertime.New(func() time.Time { return time.Now().AddDate(2, 0, 0) })
	c, err = catalog.New(host, cluster.NewDirectory(""), catalog.Config{Time: ahead}, time.Now, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	later := ahead.Now()
	require.Equal(t, counts{hours: 2, sessions: 2}, use("bob", later))
	agreed := ahead.Read(ahead.Now())
	ahead.Vote(3, []clustertime.Reading{agreed, agreed}, time.Time{})
	require.Equal(t, counts{hours: 1, sessions: 2, dueTenants: 1}, use("cem", later))
}
