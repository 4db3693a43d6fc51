package harness

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReportCombinesTheResultsOfAllScenarios(t *testing.T) {
	t.Parallel()
	var first, second struct {
		Leases  int `json:"leases,omitempty"`
		Waiters int `json:"waiters,omitempty"`
	}
	b := &Bench{Header: Header{CPUs: 2}}
	b.AddResults(&first)
	b.AddResults(&second)
	first.Leases, second.Waiters = 3, 4

	path := filepath.Join(t.TempDir(), "report.json")
	require.NoError(t, b.WriteReport(path))
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	for _, field := range []string{`"cpus": 2`, `"leases": 3`, `"waiters": 4`} {
		require.Contains(t, string(text), field)
	}
}
