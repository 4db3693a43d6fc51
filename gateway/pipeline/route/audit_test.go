package route_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

type notingCatalog struct {
	fakeCatalog
	details []string
	err     error
}

func (c *notingCatalog) Note(ctx context.Context, _ tenancy.TenantRef, _, detail string) error {
	c.details = append(c.details, detail)
	return errors.Join(ctx.Err(), c.err)
}

func TestWriteByAPersonIsAuditedUnlessItDefinitelyFailed(t *testing.T) {
	t.Parallel()
	applied := &machine.AlreadyAppliedError{}
	for name, row := range map[string]struct {
		outcome, noteErr, want error
		details                []string
	}{
		"unknown outcome": {shards.ErrOutcomeUnknown, nil, shards.ErrOutcomeUnknown, []string{"default: key written (outcome unknown)"}},
		"retry":           {applied, nil, applied, []string{"default: key written"}},
		"audit log down":  {applied, shards.ErrDiskFull, shards.ErrOutcomeUnknown, []string{"default: key written"}},
		"rejected":        {shards.ErrDiskFull, nil, shards.ErrDiskFull, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ctx, disconnect := context.WithCancel(t.Context())
				defer disconnect()
				ctx = tenancy.NewContext(ctx, &tenancy.Principal{Tenant: "t", Person: "ann", Permissions: tenancy.FullAccess(), Limits: tenancy.Limits{}.WithDefaults()})
				f, log := newFleet(), &notingCatalog{err: row.noteErr}
				f.leader, f.named = "", ""
				f.fail["n2"] = func() error {
					if errors.Is(row.outcome, shards.ErrOutcomeUnknown) {
						disconnect()
					}
					return row.outcome
				}
				_, err := route.Do[*flotillav1.PutResponse](ctx, route.NewExecutor(f.router(), log, nil), &flotillav1.PutRequest{Key: []byte("k")})
				require.ErrorIs(t, err, row.want)
				require.Equal(t, row.details, log.details)
			})
		})
	}
}
