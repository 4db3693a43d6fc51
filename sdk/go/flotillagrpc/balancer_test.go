package flotillagrpc

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/balancer"

	"github.com/flotillakv/flotilla/sdk/go/internal/balance"
)

func TestPickChoosesNoInstanceForAnExpiredDeadline(t *testing.T) {
	t.Parallel()
	picker := &table{}
	picker.connected.Update([]balance.Member[balancer.SubConn]{{Weight: 1, Address: "a"}})
	_, err := picker.Pick(balancer.PickInfo{Ctx: t.Context()})
	require.NoError(t, err)

	expired, cancel := context.WithDeadline(t.Context(), time.Time{})
	defer cancel()
	_, err = picker.Pick(balancer.PickInfo{Ctx: expired})
	require.ErrorIs(t, err, balancer.ErrNoSubConnAvailable)
}
