package namespaces

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

func TestNamespaceBenchmarkResultsArePrinted(t *testing.T) {
	t.Parallel()
	r := report{
		Namespaces: &namespacesResult{Namespaces: 1000, KeysEach: 10, RestartSeconds: 0.5, Filled: harness.NodeState{Goroutines: 77}},
	}
	var out strings.Builder
	r.printNamespaces(&out)
	require.Equal(t, `
namespaces                           RSS  anon  peak  goroutines
none                                0 MB  0 MB  0 MB           0
1,000 of 10 keys                    0 MB  0 MB  0 MB          77
after kill -9, serves after 0.50 s  0 MB  0 MB  0 MB           0
`, out.String())
}
