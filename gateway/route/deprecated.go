package route

import "github.com/flotillakv/flotilla/gateway/meter"

// KV is the former name of Executor.
//
// Deprecated: Use Executor.
type KV = Executor

// NewKV is the former name of NewExecutor.
//
// Deprecated: Use NewExecutor.
func NewKV(router *Router, catalog Catalog, m *meter.Meter) *Executor {
	return NewExecutor(router, catalog, m)
}
