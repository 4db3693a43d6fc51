package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The go command ignores a -gcflags pattern that matches nothing, so a renamed package would otherwise go unnoticed.
func TestColdPackagesAreLinkedAndHaveNoHotCalls(t *testing.T) {
	t.Parallel()
	list, err := output(t.Context(), "../..", goEnv(), "go", "list", "-deps", "./ops/cmd/flotilla")
	require.NoError(t, err)
	hotCalls, err := os.ReadFile(filepath.Join("../..", hotCallsFile))
	require.NoError(t, err)
	for _, pattern := range coldPackages() {
		root, recursive := strings.CutSuffix(pattern, "/...")
		if dir, ok := strings.CutPrefix(root, "./"); ok {
			root = module + "/" + dir
		}
		matches := slices.DeleteFunc(strings.Fields(list), func(path string) bool {
			return path != root && (!recursive || !strings.HasPrefix(path, root+"/"))
		})
		require.NotEmpty(t, matches, "%s matches no package of the binary", pattern)
		for _, path := range matches {
			require.Zero(t, strings.Count(string(hotCalls), "\n"+path+"."), "%s is listed in %s", path, hotCallsFile)
		}
	}
}
