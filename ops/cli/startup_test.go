package cli

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

//nolint:paralleltest // it counts the allocations of the whole process
func TestConnectionVariablesDoNotBuildAllCommands(t *testing.T) {
	allocations := func(variables ...string) float64 {
		env := &Env{Out: io.Discard, Err: io.Discard, LookupEnv: func(string) (string, bool) { return "", false }, Environ: func() []string { return variables }}
		return testing.AllocsPerRun(1, func() { require.Zero(t, Main(t.Context(), env, []string{"version"})) })
	}
	usual := allocations("FLOTILLA_API_URL=x", "FLOTILLA_API_KEY=x", "FLOTILLA_NAMESPACE=x", "FLOTILLA_OPS_URL=x", "FLOTILLA_OPERATOR_TOKEN=x", "FLOTILLA_TENANT=x")
	require.Less(t, usual, allocations("FLOTILLA_MISSPELLED=x")/10)
}
