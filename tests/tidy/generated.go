package tidy

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const generatedDir = "proto/gen"

// checkGenerated runs the generator in a temporary directory, and compares its output with the tree.
func checkGenerated(t *Tree) ([]Finding, error) {
	fresh, err := os.MkdirTemp("", "flotilla-generated-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(fresh)
	run := func(name string, args ...string) error {
		cmd := exec.Command(name, args...)
		cmd.Dir = t.Root
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", name, err, out)
		}
		return nil
	}
	const buf = "ops/tools/node_modules/.bin/buf"
	if _, err := os.Stat(filepath.Join(t.Root, buf)); errors.Is(err, fs.ErrNotExist) {
		if err := run("npm", "ci", "--prefix", "ops/tools", "--no-audit", "--no-fund"); err != nil {
			return nil, err
		}
	}
	if err := run(buf, "generate", "-o", fresh); err != nil {
		return nil, err
	}
	return compareDirs(filepath.Join(fresh, generatedDir), filepath.Join(t.Root, generatedDir))
}

// compareDirs reports the files that differ between two directories.
func compareDirs(want, got string) ([]Finding, error) {
	names, err := filesIn(want, got)
	if err != nil {
		return nil, err
	}
	var findings []Finding
	for _, name := range names {
		wanted, wantErr := os.ReadFile(filepath.Join(want, name))
		have, gotErr := os.ReadFile(filepath.Join(got, name))
		what := ""
		switch {
		case errors.Is(wantErr, fs.ErrNotExist):
			what = "no longer has a source"
		case errors.Is(gotErr, fs.ErrNotExist):
			what = "is missing"
		case wantErr != nil || gotErr != nil:
			return nil, errors.Join(wantErr, gotErr)
		case !bytes.Equal(wanted, have):
			what = "differs from the generator's output"
		}
		if what != "" {
			findings = append(findings, Finding{
				Path: generatedDir + "/" + filepath.ToSlash(name), What: what,
				Why: "generated code must match the committed proto files; run make generate",
			})
		}
	}
	return findings, nil
}

// filesIn returns the names of all files below the directories, sorted.
func filesIn(dirs ...string) ([]string, error) {
	var names []string
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			names = append(names, strings.TrimPrefix(name, dir+string(filepath.Separator)))
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
