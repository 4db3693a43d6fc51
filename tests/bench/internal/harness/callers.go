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

// CallerProcess is callers in a process of their own, which is this program with one
// argument. It reads what to do, says when it has begun, and goes on until its input ends.
type CallerProcess struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	Stdout *json.Decoder
}

// StartCallers starts callers, and returns when they have begun. The words of a command
// that starts them, such as nice, may stand before.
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

// End ends the callers, and reads what they did.
func (p *CallerProcess) End(did any) error {
	err := errors.Join(p.stdin.Close(), p.Stdout.Decode(did))
	return errors.Join(err, p.cmd.Wait())
}

// Kill kills the process.
func (p *CallerProcess) Kill() error {
	return errors.Join(p.cmd.Process.Kill(), p.cmd.Wait())
}
