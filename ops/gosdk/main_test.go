package main

import (
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

var repository = os.DirFS("../..")

func TestModuleSatisfiesAllItsImports(t *testing.T) {
	t.Parallel()
	files, err := moduleFiles(repository)
	require.NoError(t, err)
	require.Regexp(t, `\ngo 1\.\S+\n\nrequire \(\n(\t\S+ v\S+\n){3}\)\n$`, string(files["go.mod"]))

	for name, source := range files {
		if !strings.HasSuffix(name, ".go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.ImportsOnly)
		require.NoError(t, err)
		for _, spec := range file.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			if own, ok := strings.CutPrefix(imported, modulePath+"/"); ok {
				require.Contains(t, packages(), own, name)
			} else {
				require.Regexp(t, `^([^./]+|connectrpc\.com/connect|google\.golang\.org/(grpc|protobuf))(/|$)`, imported, name)
			}
		}
	}
}

func TestGeneratorOverwritesOnlyDirectoriesThatItGenerated(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	dir := filepath.Join(parent, "third party", "flotilla")
	require.NoError(t, write(repository, dir))

	outdated := filepath.Join(dir, "sdk", "go", "removed.go")
	require.NoError(t, os.WriteFile(outdated, nil, 0o600))
	require.ErrorContains(t, write(fstest.MapFS{}, dir), "root of a Flotilla clone")
	require.FileExists(t, outdated)
	require.NoError(t, write(repository, dir))
	require.NoFileExists(t, outdated)
	require.FileExists(t, filepath.Join(dir, "sdk", "go", "client.go"))

	require.ErrorContains(t, write(repository, parent), "is not empty")
	entries, err := os.ReadDir(filepath.Dir(dir))
	require.NoError(t, err)
	require.Len(t, entries, 1, "no temporary directory is left")
}
