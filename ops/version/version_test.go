package version

import (
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachBuildHasAVersion(t *testing.T) {
	t.Parallel()
	const v, pseudo = "v" + Number, "v0.0.0-20261220101500-0123456789ab"
	built := func(version string) *debug.BuildInfo { return &debug.BuildInfo{Main: debug.Module{Version: version}} }
	require.Equal(t, v+"+01234567", of("0123456789abcdef", built("(devel)")))
	require.Equal(t, v+"-dev", of("", nil))
	require.Equal(t, v+"-dev", of("", built("(devel)")))
	require.Equal(t, pseudo, of("", built(pseudo)))
}
