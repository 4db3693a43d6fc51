// Package top summarizes the last minute of traffic in memory, to show who causes the load. It writes nothing.
//
//	route, intercept → Tracker.Sample → Tracker.Record → a tenant's totals and details
//	GetTop, Tracker.Rates → Summarize on every node → merge → filter by permission
//
// A request is counted only on the node where it arrives, so the figures of all nodes can be added. Each active tenant has
// totals. The busiest tenants, and tenants that are being viewed, also have details: a small table for each list.
//
//	TOP1: memory is bounded by the constants in tracker.go and details.go, whatever the traffic.
//	TOP2: a tenant has at most one set of details, and viewing never displaces the details of another tenant.
//	TOP3: tenants are identified by name and number, so a reused name starts without data.
//
// Decision 0025 explains the design.
package top
