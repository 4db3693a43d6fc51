package intercept

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Guard is the former name of LoginLimiter.
//
// Deprecated: Use LoginLimiter.
type Guard = LoginLimiter

// NewGuard is the former name of NewLoginLimiter.
//
// Deprecated: Use NewLoginLimiter.
func NewGuard(now func() time.Time, reg prometheus.Registerer) *LoginLimiter {
	return NewLoginLimiter(now, reg)
}
