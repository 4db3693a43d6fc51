package node

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

// Warnings start three weeks before expiry, and repeat daily until the certificate is replaced.
func TestExpiringCertificatesAreReported(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	end := now.Add(365 * 24 * time.Hour)
	e := &expiryMonitor{
		byPort: map[string]func() time.Time{"cluster": func() time.Time { return end }},
		log:    slog.New(slog.NewTextHandler(&logged, nil)), warned: map[string]time.Time{},
	}
	metrics := prometheus.NewPedanticRegistry()
	e.register(metrics)
	warnings := func(days int) int {
		logged.Reset()
		for range days * 24 {
			e.check(now)
			now = now.Add(time.Hour)
		}
		return strings.Count(logged.String(), "expires soon")
	}
	require.Zero(t, warnings(343))
	require.InDelta(t, float64(end.Unix()), testutil.ToFloat64(metrics), 0)
	require.Equal(t, 10, warnings(11))
	require.Contains(t, logged.String(), "port=cluster")
	require.Contains(t, logged.String(), "days_left=12")
	end = end.Add(365 * 24 * time.Hour)
	require.InDelta(t, float64(end.Unix()), testutil.ToFloat64(metrics), 0, "the metric is updated without waiting for the next check")
	require.Zero(t, warnings(30), "it was renewed")
}
