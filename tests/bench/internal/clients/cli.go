package clients

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"
)

const bareCLIPackage = "github.com/flotillakv/flotilla/tests/bench/internal/clients/barecli"

// A cliDriver starts a process for each operation, as a shell script does.
type cliDriver struct {
	// commands has the start of the command line for each side. All tools continue it with "get KEY" or "put KEY VALUE".
	commands map[string][]string
	env      []string
}

func (d *cliDriver) run(ctx context.Context, s slice) (got outcome, err error) {
	const key = "bench/cli"
	value := strings.Repeat("v", s.Bytes)
	args, want := []string{"put", key, value}, ""
	if s.Workload == "get" {
		if err := d.call(ctx, s.Side, args, ""); err != nil {
			return got, err
		}
		args, want = []string{"get", key}, value
	}
	for begin := time.Now(); got.Seconds*1000 < float64(s.Millis); got.Seconds = time.Since(begin).Seconds() {
		if err := d.call(ctx, s.Side, args, want); err != nil {
			return got, err
		}
		got.Operations++
	}
	return got, nil
}

// call runs one command, and checks that its output contains want.
func (d *cliDriver) call(ctx context.Context, side string, args []string, want string) error {
	line := slices.Concat(d.commands[side], args)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Env = d.env
	output, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", line[0], err, output)
	}
	if !strings.Contains(string(output), want) {
		return fmt.Errorf("%s printed %q instead of the value", line[0], output)
	}
	return nil
}

func (*cliDriver) close() {}
