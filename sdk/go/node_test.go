package flotilla_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/flotillakv/flotilla/sdk/go/flotillatest"
)

// exampleNode is a real node for the examples and tests. It starts on first use.
var exampleNode lazyNode

func TestMain(m *testing.M) {
	code := m.Run()
	exampleNode.stop()
	os.Exit(code)
}

type lazyNode struct {
	*flotillatest.Node

	once     sync.Once
	err      error
	program  string
	buildDir string
}

func (n *lazyNode) start() error {
	n.once.Do(func() {
		if n.err = n.findProgram(); n.err == nil {
			n.Node, n.err = flotillatest.Run(context.Background(), flotillatest.Config{Program: n.program})
		}
	})
	return n.err
}

// another starts a separate node from the same binary.
func (n *lazyNode) another(ctx context.Context) (*flotillatest.Node, error) {
	if err := n.start(); err != nil {
		return nil, err
	}
	return flotillatest.Run(ctx, flotillatest.Config{Program: n.program})
}

func (n *lazyNode) findProgram() (err error) {
	// Walk the server's source directories, so that `go test` invalidates its cached results when the server changes.
	for _, dir := range []string{"go.mod", "gateway", "internal", "ops", "placement", "proto", "shards", "tenancy"} {
		if err := filepath.WalkDir("../../"+dir, func(_ string, _ os.DirEntry, err error) error { return err }); err != nil {
			return err
		}
	}
	if n.program = os.Getenv("FLOTILLA_PROGRAM"); n.program != "" { // the Makefile builds it once for all tests
		return nil
	}

	if n.buildDir, err = os.MkdirTemp("", "flotilla-example"); err != nil {
		return err
	}
	n.program = filepath.Join(n.buildDir, "flotilla")
	if out, err := exec.Command("go", "build", "-o", n.program, "../../ops/cmd/flotilla").CombinedOutput(); err != nil {
		return fmt.Errorf("build the node: %w: %s", err, out)
	}
	return nil
}

func (n *lazyNode) stop() {
	if n.Node != nil {
		n.Close()
	}
	os.RemoveAll(n.buildDir)
}
