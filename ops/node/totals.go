package node

import (
	"context"

	"github.com/flotillakv/flotilla/ops/node/totals"
	"github.com/flotillakv/flotilla/placement"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// totalsTasks returns the tasks that enforce the totals of tenants on a node that hosts replicas.
func (m *loadMonitor) totalsTasks() []func(context.Context) error {
	loads := placement.NewLoads(m.directory, m.of) // placement measures rates between its own rounds, so they are not shared
	keeper := totals.New(totals.Config{
		Host: m.storage.host, Terms: m.routing.catalog.TermsOf, Now: m.clusterTime.Now, Log: m.log,
		Disk: func() (totals.Disk, error) {
			free, err := m.freeBytes()
			m.mu.Lock()
			defer m.mu.Unlock()
			return totals.Disk{FreeBytes: free, ReserveBytes: m.cfg.Disk.WithDefaults().LowBytes, DataBytes: m.data}, err
		},
		Others: func(ctx context.Context, fresh bool) (others map[string]*internalv1.LoadResponse) {
			switch {
			case m.cfg.standalone():
			case fresh:
				others = loads.Fresh(ctx)
			default:
				others = loads.Known(ctx)
			}
			delete(others, m.id())
			return others
		},
	})
	m.totals.Store(keeper)
	return []func(context.Context) error{keeper.Run, func(ctx context.Context) error {
		m.storage.host.CompleteSizes(ctx, scheduleAdmission{catalog: m.routing.catalog}.ownersOf)
		return nil
	}}
}
