package backup

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Carrier is the former name of Copier.
//
// Deprecated: Use Copier.
type Carrier = Copier

// Keeper is the former name of Runner.
//
// Deprecated: Use Runner.
type Keeper = Runner

// NewKeeper is the former name of NewRunner.
//
// Deprecated: Use NewRunner.
func NewKeeper(copier *Copier, policy Policy, leads func() bool, now func() time.Time, metrics prometheus.Registerer, log *slog.Logger) *Runner {
	return NewRunner(copier, policy, leads, now, metrics, log)
}
