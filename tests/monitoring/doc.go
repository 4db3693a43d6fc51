// Package monitoring tests the alerts and dashboards in ops/deploy/monitoring with a real Prometheus.
//
// The tests require prometheus and promtool, both in the Debian package prometheus.
package monitoring
