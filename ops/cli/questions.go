package cli

import (
	"bufio"
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/flotillakv/flotilla/ops/config"
)

// questions are for a person at a terminal. Scripts are asked nothing, and go on.
type questions struct {
	env     *Env
	answers *bufio.Reader
}

func newQuestions(env *Env) *questions { return &questions{env, bufio.NewReader(env.In)} }

// yes asks whether to go on. Whoever just presses return gives the usual answer.
func (q *questions) yes(ctx context.Context, question string, usual bool) bool {
	if !isTerminal(q.env) {
		return true
	}
	choice := "[y/N]"
	if usual {
		choice = "[Y/n]"
	}
	tellf(q.env.Err, "%s %s ", question, choice)
	answered := make(chan string, 1)
	go func() { // it ends with the process, if nobody answers
		line, err := q.answers.ReadString('\n')
		if err != nil {
			line = "no"
		}
		answered <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return false
	case answer := <-answered:
		return answer == "" && usual || answer != "" && strings.HasPrefix("yes", answer)
	}
}

var errNotDeleted = errors.New("nothing was deleted")

// askWithin is the longest delay of a deletion that still requires confirmation.
const askWithin = time.Hour

// sure asks before something is deleted for good, unless --yes is given or a script does it.
func sure(ctx context.Context, env *Env, yes bool, what string) error {
	if !yes && isPerson(env) && !newQuestions(env).yes(ctx, "Delete "+what+" for good? (--yes goes on without asking)", false) {
		return errNotDeleted
	}
	return nil
}

// isPerson reports whether somebody has typed the command, and can answer.
func isPerson(env *Env) bool { return isTerminal(env) && !inScript() }

// bindYes is for commands that ask by sure.
func bindYes(cmd *cobra.Command) *bool {
	yes := cmd.Flags().Bool("yes", false, "go on without asking, as scripts do")
	config.OnCommandLine(cmd.Flags(), "yes")
	return yes
}

// inScript tells by the process group: a shell for people gives each command one of its own, and scripts run theirs in
// one. That of `go run` is the go command's, which has started this program.
func inScript() bool {
	group := unix.Getpgrp()
	return group != os.Getpid() && (!byGoRun(os.Args[0]) || group != os.Getppid())
}

// isTerminal reports whether a person can answer.
func isTerminal(env *Env) bool {
	file, ok := env.In.(*os.File)
	return ok && hasScreen(file)
}

// hasScreen tells terminals from other devices, such as /dev/null.
func hasScreen(file *os.File) bool {
	conn, err := file.SyscallConn()
	if err != nil {
		return false
	}
	var asked error
	err = conn.Control(func(fd uintptr) { _, asked = unix.IoctlGetWinsize(int(fd), unix.TIOCGWINSZ) })
	return err == nil && asked == nil
}
