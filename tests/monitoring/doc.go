// Package monitoring tests the alerts and dashboards in ops/deploy/monitoring with a real Prometheus.
//
// The tests need the programs prometheus and promtool, which Debian has in the package prometheus.
package monitoring
