package clients

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
)

// The sides of a case.
const (
	sideFlotilla = "flotilla"
	sidePeer     = "peer"
	sideBare     = "bare"
)

// A slice asks a driver to run a load on one side.
type slice struct {
	load
	Side   string `json:"side"`
	Millis int64  `json:"millis"`
}

// An outcome is the work that a driver did in a slice, without the time for its setup.
type outcome struct {
	Operations int     `json:"operations"`
	Seconds    float64 `json:"seconds"`
	Error      string  `json:"error"`
}

// A driver generates load with one of the clients.
type driver interface {
	run(context.Context, slice) (outcome, error)
	close()
}

// A processDriver is a process in an SDK's language. It reads slices from its standard input and writes outcomes to its standard
// output, each as a line of JSON. One process serves all slices, so that its just-in-time compiler and connections stay warm.
type processDriver struct {
	cmd      *exec.Cmd
	slices   io.WriteCloser
	outcomes *json.Decoder
}

// startDriver starts a command that was created with a context, which also ends a slice that hangs.
func startDriver(cmd *exec.Cmd) (*processDriver, error) {
	slices, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	outcomes, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &processDriver{cmd, slices, json.NewDecoder(outcomes)}, cmd.Start()
}

func (d *processDriver) run(_ context.Context, s slice) (got outcome, err error) {
	if err = json.NewEncoder(d.slices).Encode(s); err == nil {
		err = d.outcomes.Decode(&got)
	}
	switch {
	case err != nil:
		return got, fmt.Errorf("%s did not respond (make bench-clients installs what it needs): %w", d.cmd, err)
	case got.Error != "":
		return got, errors.New(got.Error)
	case got.Operations <= 0 || got.Seconds <= 0:
		return got, errors.New("no operation was completed")
	}
	return got, nil
}

func (d *processDriver) close() {
	_ = d.cmd.Process.Kill() // it may have exited already, and it has nothing to save
	_ = d.cmd.Wait()
}
