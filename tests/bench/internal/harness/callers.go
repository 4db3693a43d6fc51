package harness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
)

// CallerProcess runs callers in a child process of this binary. The child reads its configuration, reports that it has started,
// and runs until its stdin is closed.
type CallerProcess struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	Stdout *json.Decoder
}

// StartCallers starts the child process and waits until its callers are running. before is an optional wrapper command, such as nice.
func StartCallers(ctx context.Context, command string, cfg any, before ...string) (*CallerProcess, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	words := append(before, self, command)
	p := &CallerProcess{cmd: exec.CommandContext(ctx, words[0], words[1:]...)}
	p.cmd.Stderr = os.Stderr
	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.Stdout = json.NewDecoder(out)
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	if err := json.NewEncoder(p.stdin).Encode(cfg); err != nil {
		return nil, errors.Join(err, p.Kill())
	}
	var begun bool
	if err := p.Stdout.Decode(&begun); err != nil {
		return nil, errors.Join(fmt.Errorf("start the callers of %q: %w", command, err), p.Kill())
	}
	return p, nil
}

// End stops the callers and reads their results.
func (p *CallerProcess) End(did any) error {
	err := errors.Join(p.stdin.Close(), p.Stdout.Decode(did))
	return errors.Join(err, p.cmd.Wait())
}

// Kill kills the process.
func (p *CallerProcess) Kill() error {
	return errors.Join(p.cmd.Process.Kill(), p.cmd.Wait())
}
