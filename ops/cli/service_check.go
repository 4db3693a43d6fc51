package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// healthCheck finds out whether an instance works.
type healthCheck struct {
	tcp            bool
	http, command  string
	every, timeout time.Duration
}

// startingEvery is how often it is looked whether an instance works that never has yet.
const startingEvery = 250 * time.Millisecond

func (c *healthCheck) bind(f *pflag.FlagSet) {
	f.BoolVar(&c.tcp, "check-tcp", false, "it works while it takes connections")
	f.StringVar(&c.http, "check-http", "", "it works while this path, or URL, is answered with a status of 200 to 399")
	f.StringVar(&c.command, "check-command", "", "it works while this command, for sh, ends with the status 0")
	f.DurationVar(&c.every, "check-every", 10*time.Second, "how often to check")
	f.DurationVar(&c.timeout, "check-timeout", 5*time.Second, "how long a check may take")
}

func (c *healthCheck) any() bool { return c.tcp || c.http != "" || c.command != "" }

// noteMax is how long a note may be, in bytes.
const noteMax = 1000

// run checks an instance again and again, and has say tell callers how it is whenever that changes.
func (c *healthCheck) run(ctx context.Context, env *Env, instance flotilla.Instance, say func(context.Context, flotilla.Health, string) error) {
	said, worked, failed := instance.HealthNote, false, ""
	for next := time.NewTimer(0); ; {
		select {
		case <-ctx.Done():
			next.Stop()
			return
		case <-next.C:
		}
		health, note := flotilla.HealthPassing, ""
		if err := c.once(ctx, &instance); err != nil {
			health, note = flotilla.HealthCritical, noteOf(err)
		}
		if worked = worked || note == ""; note != said && ctx.Err() == nil {
			switch err := say(ctx, health, note); {
			case ctx.Err() != nil:
			case err == nil:
				said, failed = note, ""
				if worked {
					tellf(env.Err, "flotilla: %s is %s %s\n", instance.Service, healthText(health), printable([]byte(note)))
				}
			case describe(err) != failed: // once, and not with each check
				failed = describe(err)
				tellf(env.Err, "flotilla: callers do not know that %s is %s: %s\n", instance.Service, healthText(health), failed)
			}
		}
		if worked {
			next.Reset(c.every)
		} else {
			next.Reset(min(c.every, startingEvery))
		}
	}
}

// noteOf is the error of a check as the registry takes it: a text, which is cut between two characters.
func noteOf(err error) string {
	note := strings.ToValidUTF8(err.Error(), "?")
	return strings.ToValidUTF8(note[:min(len(note), noteMax)], "")
}

// once checks an instance.
func (c *healthCheck) once(ctx context.Context, i *flotilla.Instance) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	address := net.JoinHostPort(i.Address, strconv.Itoa(i.Port))
	switch {
	case c.tcp:
		var dialer net.Dialer
		conn, err := dialer.DialContext(ctx, "tcp", address)
		if err != nil {
			return errors.New("takes no connection at " + address)
		}
		return conn.Close()
	case c.command != "":
		command := exec.CommandContext(ctx, "sh", "-c", c.command) //nolint:gosec // it is what the user wants
		var output beginning
		command.Stdout, command.Stderr = &output, &output
		command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGKILL) }
		command.WaitDelay = time.Second
		// ErrWaitDelay means that the command succeeded, but its output is still open.
		if err := command.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
			line, _, _ := strings.Cut(strings.TrimSpace(string(output)), "\n")
			return errors.New(strings.TrimSpace(fmt.Sprintf("the check failed (%v) %s", err, line)))
		}
		return nil
	}
	to := c.http
	if strings.HasPrefix(to, "/") {
		to = "http://" + address + to
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, to, nil)
	if err != nil {
		return err
	}
	client := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	response, err := client.Do(request)
	if err != nil {
		return errors.New("does not answer at " + to)
	}
	defer response.Body.Close()
	if response.StatusCode < 200 || response.StatusCode > 399 {
		return fmt.Errorf("answers with the status %d at %s", response.StatusCode, to)
	}
	return nil
}

// beginning keeps the beginning of what is written, however much that is.
type beginning []byte

// Write implements io.Writer.
func (b *beginning) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), 2*noteMax-len(*b))]...)
	return len(p), nil
}
