package e2e

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// Every command initializes all packages, including those of the server. The time for that follows the bytes that they allocate,
// which do not depend on the machine's load.
func TestCommandsStartWithLittleWork(t *testing.T) {
	t.Parallel()
	const totalMax, packageMax, ownPackageMax = 5_300_000, 500_000, 120_000
	got := process.NewHome(t).With("GODEBUG=inittrace=1,gctrace=1").Run(t, "version")
	require.Zero(t, got.Code, got.Stderr)
	require.NotRegexp(t, `(?m)^gc \d+ @`, got.Stderr, "a short command must not pay for a garbage collection")

	packages := regexp.MustCompile(`(?m)^init (\S+) .* (\d+) bytes`).FindAllStringSubmatch(got.Stderr, -1)
	require.NotEmpty(t, packages)
	total := 0
	for _, match := range packages {
		name := match[1]
		bytes, err := strconv.Atoi(match[2])
		require.NoError(t, err)
		total += bytes
		switch {
		case strings.Contains(name, "/jsonschema/"): // it compiles the schemas of all drafts, and has no option to defer that
		case strings.HasPrefix(name, "github.com/flotillakv/") && !strings.Contains(name, "/proto/gen/"):
			require.Less(t, bytes, ownPackageMax, "initialize the variables of %s on first use", name)
		default:
			require.Less(t, bytes, packageMax, "the initialization of %s delays every command", name)
		}
	}
	require.Less(t, total, totalMax, "run flotilla with GODEBUG=inittrace=1 to see which packages have grown")
}
