package goapi_test

import (
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/exp/apidiff"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
)

const (
	module = "github.com/flotillakv/flotilla/"
	root   = "../.."
	// firstStable is the commit of release 0.2.0. The snapshots before it have an incompatible API.
	firstStable = "d332e564"
)

// stable lists the folders whose packages have a stable API. Go names in all other folders change freely.
var stable = []string{"sdk/go", "proto/gen/flotilla/v1"}

// The allowed pattern matches API changes that this test accepts although apidiff reports them as incompatible. To break the API on
// purpose, add the change here and its upgrade step to the changelog.
var allowed = regexp.MustCompile(`^proto/gen/\S+: \w+(Client|Handler|Server)\.\w+: added$`) // a new RPC

func TestIntegrationGoAPIStaysCompatibleWithReleases(t *testing.T) {
	integration.Test(t)
	makefile, err := os.ReadFile(root + "/Makefile")
	require.NoError(t, err)
	releases := strings.Fields(string(regexp.MustCompile(`(?m)^RELEASED :=.* (` + firstStable + `.*)$`).FindSubmatch(makefile)[1]))
	if run(t, "git", "rev-parse", "--is-shallow-repository") == "true" {
		t.Skip("a shallow clone does not contain the release: run `git fetch --unshallow`")
	}
	dir := root
	libraries := compiledLibraries(t, &dir)
	after := load(t, dir, libraries)
	for _, release := range releases {
		dir = t.TempDir()
		run(t, "git", "archive", "--output", dir+"/release.tar", release)
		run(t, "tar", "-xf", dir+"/release.tar", "-C", dir)
		before := load(t, dir, libraries)
		require.Contains(t, before, "sdk/go")
		require.Contains(t, before, "proto/gen/flotilla/v1/flotillav1connect")
		changes := slices.DeleteFunc(incompatible(before, after), allowed.MatchString)
		require.Empty(t, strings.Join(changes, "\n"), "this breaks programs written for release %s: see Compatibility in CONTRIBUTING.md", release)
		if release == firstStable {
			require.Contains(t, incompatible(after, before), "sdk/go: RateLimiter: removed", "the check finds a removed name")
		}
	}
}

func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stderr = root, t.Output()
	out, err := cmd.Output()
	require.NoError(t, err, "%s %v", name, args)
	return strings.TrimSpace(string(out))
}

// The incompatible function lists the API changes that can break a program.
func incompatible(before, after map[string]*types.Package) (changes []string) {
	for dir, old := range before {
		if after[dir] == nil {
			changes = append(changes, dir+": removed")
			continue
		}
		for _, c := range apidiff.Changes(old, after[dir]).Changes {
			if !c.Compatible {
				changes = append(changes, dir+": "+c.Message)
			}
		}
	}
	slices.Sort(changes)
	return changes
}

// compiledLibraries imports the module's dependencies from the build cache. An older release may need a dependency that has since been
// removed. Such a dependency is compiled in that release's source tree (*tree), whose go.mod still requires it.
func compiledLibraries(t *testing.T, tree *string) types.Importer {
	t.Helper()
	list := []string{"list", "-deps", "-f", "{{if not (and .Module .Module.Main)}}{{.ImportPath}}{{end}}"}
	for _, folder := range stable {
		list = append(list, "./"+folder+"/...")
	}
	paths := strings.Fields(run(t, "go", list...))
	files := make(map[string]string)
	for line := range strings.SplitSeq(run(t, "go", append([]string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, paths...)...), "\n") {
		path, file, _ := strings.Cut(line, " ")
		files[path] = file
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		if files[path] == "" {
			files[path] = run(t, "go", "-C", *tree, "list", "-export", "-f", "{{.Export}}", path)
		}
		return os.Open(files[path])
	})
}

// load returns the stable packages of a source tree, by directory.
func load(t *testing.T, dir string, libraries types.Importer) map[string]*types.Package {
	t.Helper()
	source := &sourceImporter{dir, libraries, token.NewFileSet(), make(map[string]*types.Package)}
	packages := make(map[string]*types.Package)
	for _, folder := range stable {
		require.NoError(t, fs.WalkDir(os.DirFS(dir), folder, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.IsDir() {
				return err
			}
			if entry.Name() == "internal" || entry.Name() == "testdata" {
				return fs.SkipDir
			}
			if pkg, _ := build.ImportDir(filepath.Join(dir, path), 0); len(pkg.GoFiles) > 0 && !pkg.IsCommand() {
				packages[path], err = source.Import(module + path)
			}
			return err
		}))
	}
	return packages
}

// sourceImporter type-checks only the declarations of a tree. Compiling the release would take minutes.
type sourceImporter struct {
	dir       string
	libraries types.Importer
	fset      *token.FileSet
	packages  map[string]*types.Package
}

func (s *sourceImporter) Import(path string) (*types.Package, error) {
	dir, own := strings.CutPrefix(path, module)
	if !own {
		return s.libraries.Import(path)
	}
	if pkg := s.packages[path]; pkg != nil {
		return pkg, nil
	}
	found, err := build.ImportDir(filepath.Join(s.dir, dir), 0)
	if err != nil {
		return nil, err
	}
	files := make([]*ast.File, len(found.GoFiles))
	for i, name := range found.GoFiles {
		if files[i], err = parser.ParseFile(s.fset, filepath.Join(found.Dir, name), nil, parser.SkipObjectResolution); err != nil {
			return nil, err
		}
	}
	s.packages[path], err = (&types.Config{Importer: s, IgnoreFuncBodies: true}).Check(path, s.fset, files, nil)
	return s.packages[path], err
}
