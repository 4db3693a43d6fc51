package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// build builds the missing binaries. It must run in this package's directory.
func build(ctx context.Context, o *options) error {
	for _, program := range []struct {
		name  string
		build func(path string) error
	}{
		{"flotilla", func(path string) error {
			return goCommand(ctx, "build", "-C", "../..", "-o", path, "./ops/cmd/flotilla")
		}},
		{"etcd", func(path string) error { return goCommand(ctx, "build", "-o", path, "go.etcd.io/etcd/server/v3") }},
		{"suite", func(path string) error { return buildSuite(ctx, path) }},
	} {
		path := filepath.Join(o.bin, program.name)
		if _, err := os.Stat(path); err == nil && !o.build {
			continue
		}
		say("build %s", path)
		if err := program.build(path); err != nil {
			return fmt.Errorf("build %s: %w", program.name, err)
		}
	}
	return nil
}

func goCommand(ctx context.Context, args ...string) error {
	_, err := output(exec.CommandContext(ctx, "go", args...))
	return err
}

// buildSuite compiles the upstream Kubernetes storage tests, with one import changed to our testserver package. A Go overlay
// cannot replace a dependency's files, so the overlay places the tests inside this module.
func buildSuite(ctx context.Context, path string) error {
	const (
		storage = "k8s.io/apiserver/pkg/storage/etcd3"
		theirs  = `"` + storage + `/testserver"`
		ours    = `"github.com/flotillakv/flotilla/tests/planes/testserver"`
	)
	source, err := output(exec.CommandContext(ctx, "go", "list", "-f", "{{.Dir}}", storage))
	if err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(strings.TrimSpace(source), "*.go"))
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "planes-suite-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	replace := make(map[string]string)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		changed := filepath.Join(dir, filepath.Base(file))
		if err := os.WriteFile(changed, bytes.ReplaceAll(text, []byte(theirs), []byte(ours)), 0o600); err != nil {
			return err
		}
		replace[filepath.Join("etcd3", filepath.Base(file))] = changed
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600); err != nil {
		return err
	}
	return goCommand(ctx, "test", "-c", "-vet=off", "-overlay", filepath.Join(dir, "overlay.json"), "-o", path, "./etcd3")
}
