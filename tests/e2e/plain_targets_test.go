package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// If the list of Prometheus service discovery targets is too long, the request fails. The list is never truncated.
func TestPrometheusTargetListIsNeverTruncated(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		c.post(t, "flotilla.v1.LeaseService/GrantLease", `{"id": "7", "ttl": "3600s"}`).ok(t)
		// register registers instances in batches of 100.
		register := func(count int, serviceOf func(int) string, metadata string) {
			t.Helper()
			var calls []string
			for i := range count {
				calls = append(calls, fmt.Sprintf(`{"call": {"@type": "type.googleapis.com/flotilla.v1.RegisterInstanceRequest", "lease": "7", `+
					`"instance": {"service": %q, "id": "%d", "address": "::1", "port": 80, "metadata": {%s}}}}`, serviceOf(i), i, metadata))
				if len(calls) == 100 || i == count-1 {
					require.NotContains(t, c.post(t, "flotilla.v1.KVService/Batch", `{"operations": [`+strings.Join(calls, ",")+`]}`).ok(t).body, `"error"`)
					calls = nil
				}
			}
		}
		// On the real clock, a busy machine can make the request time out. The list function then retries, as Prometheus does.
		list := func(prefix string) answer {
			t.Helper()
			for deadline := time.Now().Add(2 * time.Minute); ; {
				if got := c.get(t, "/v1/services?format=prometheus&prefix="+prefix); got.status != http.StatusGatewayTimeout || time.Now().After(deadline) {
					return got
				}
			}
		}
		requireTargets := func(prefix string, count int) {
			t.Helper()
			var groups []struct{ Targets []string }
			list(prefix).ok(t).decode(t, &groups)
			require.Len(t, groups, count)
		}
		requireRefused := func(prefix, why string) {
			t.Helper()
			got := list(prefix)
			got.refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)
			require.Contains(t, got.body, why)
		}

		register(1001, func(i int) string { return fmt.Sprintf("many%04d", i) }, "")
		requireRefused("many", "at most 1000 services")
		requireTargets("many0", 1000)

		// Each instance gets about 5.6 KB of labels, so 3,200 instances exceed the 16 MiB response limit.
		var metadata []string
		for i := range 64 {
			metadata = append(metadata, fmt.Sprintf(`"k%02d": %q`, i, strings.Repeat("x", 52)))
		}
		register(3200, func(i int) string { return fmt.Sprintf("large%02d", i/200) }, strings.Join(metadata, ","))
		requireRefused("large", "more than 16 MiB")
		requireTargets("large0", 2000)
	})
}
