package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The profile for profile-guided optimization is generated from a list of hot calls. The Go toolchain must read exactly that list back from
// the profile.
func TestPGOProfileContainsExactlyTheListedHotCalls(t *testing.T) {
	t.Parallel()
	s := &source{root: "../..", work: t.TempDir()}
	flag, err := s.pgoFlag()
	require.NoError(t, err)
	found, err := output(t.Context(), "", nil, "go", "tool", "preprofile", "-i", strings.TrimPrefix(flag, "-pgo="))
	require.NoError(t, err)
	listed, err := os.ReadFile(filepath.Join(s.root, hotCallsFile))
	require.NoError(t, err)
	require.Equal(t, strings.TrimSpace(string(listed)), found)
	require.Contains(t, found, module+"/shards/store.", "the calls are those of a server")
}

func TestMalformedListOfHotCallsIsRejected(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", "a\nb\n1 2\n", hotCallsHeader, hotCallsHeader + "a\nb\n", hotCallsHeader + "a\nb\nc\n"} {
		_, err := profileOf(text)
		require.Error(t, err, "%q", text)
	}
}
