// Package term provides a command's streams and environment, confirmation prompts, and the escaping that keeps
// user data from controlling a terminal.
package term

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// Env holds the streams and the environment of a command. Commands use it instead of package os, so that tests can
// replace them.
type Env struct {
	In        io.Reader
	Out, Err  io.Writer
	LookupEnv func(string) (string, bool)
	// Terminal reports whether Out is a terminal.
	Terminal bool
	// Dial connects to nodes. It is nil for the real network.
	Dial DialFunc

	replies *bufio.Reader // reads the replies to prompts from In
}

// DialFunc has the signature of net.Dialer.DialContext.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// Printf writes to stdout, and escapes the arguments as Fprintf does.
func (e *Env) Printf(format string, parts ...any) error { return Fprintf(e.Out, format, parts...) }

// Println writes a line to stdout, and escapes the arguments as Fprintf does.
func (e *Env) Println(parts ...any) error { return Fprintln(e.Out, parts...) }

// Notef writes a status line to stderr, prefixed with the program's name.
func (e *Env) Notef(format string, parts ...any) { Writef(e.Err, "flotilla: "+format+"\n", parts...) }

// Note is like Notef, but formats its arguments as Println does.
func (e *Env) Note(parts ...any) { Writeln(e.Err, append([]any{"flotilla:"}, parts...)...) }

// ArgOrInput returns an argument, or reads stdin if the argument is missing or "-".
func (e *Env) ArgOrInput(args []string, number int, what string) ([]byte, error) {
	if len(args) > number && args[number] != "-" {
		return []byte(args[number]), nil
	}
	return e.ReadInput(what)
}

// ReadFile reads a file, or stdin if path is "-". what names the content in errors.
func (e *Env) ReadFile(path, what string) ([]byte, error) {
	if path == "-" {
		return e.ReadInput(what)
	}
	return os.ReadFile(path)
}

// ReadInput reads all of stdin. what names the content in errors.
func (e *Env) ReadInput(what string) ([]byte, error) {
	text, err := io.ReadAll(e.In)
	if err != nil {
		return nil, fmt.Errorf("read the %s from stdin: %w", what, err)
	}
	return text, nil
}

// IsTerminal reports whether a stream is a terminal, as opposed to a file, a pipe or a device such as /dev/null.
func IsTerminal(stream any) (is bool) {
	withDescriptor(stream, func(fd int) { is = term.IsTerminal(fd) })
	return is
}

// Size returns the size of a terminal, or the given defaults if the size is unknown.
func Size(out io.Writer, defaultColumns, defaultRows int) (columns, rows int) {
	withDescriptor(out, func(fd int) { columns, rows, _ = term.GetSize(fd) })
	if columns <= 0 || rows <= 0 {
		return defaultColumns, defaultRows
	}
	return columns, rows
}

// withDescriptor calls use if the stream is an open file. File.Fd would switch the file to blocking mode.
func withDescriptor(stream any, use func(fd int)) {
	if file, ok := stream.(*os.File); ok {
		if conn, err := file.SyscallConn(); err == nil {
			_ = conn.Control(func(fd uintptr) { use(int(fd)) })
		}
	}
}

// Confirm asks a yes/no question. An empty reply selects byDefault. Without a terminal, it returns true.
func (e *Env) Confirm(ctx context.Context, question string, byDefault bool) bool {
	if !e.CanPrompt() {
		return true
	}
	choice := "[y/N]"
	if byDefault {
		choice = "[Y/n]"
	}
	Writef(e.Err, "%s %s ", question, choice)
	if e.replies == nil {
		e.replies = bufio.NewReader(e.In)
	}
	replied := make(chan string, 1)
	go func() { // without a reply, this runs until the process exits
		line, err := e.replies.ReadString('\n')
		if err != nil {
			line = "no"
		}
		replied <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return false
	case response := <-replied:
		return response == "" && byDefault || response != "" && strings.HasPrefix("yes", response)
	}
}

// Declines asks an interactive user for confirmation, and reports whether they said no. Scripts are not asked.
func (e *Env) Declines(ctx context.Context, question string, byDefault bool) bool {
	return e.Interactive() && !e.Confirm(ctx, question, byDefault)
}

// ConfirmDelete asks before a permanent deletion, unless yes is set or the command runs in a script.
func (e *Env) ConfirmDelete(ctx context.Context, yes bool, what string) error {
	if !yes && e.Declines(ctx, "Delete "+what+" permanently? (--yes skips this question)", false) {
		return errors.New("nothing was deleted")
	}
	return nil
}

// Interactive reports whether a user typed the command and can reply to prompts.
func (e *Env) Interactive() bool { return e.CanPrompt() && !inScript() }

// inScript checks the process group. An interactive shell makes each command a group leader, but a script does not.
// Under `go run`, the leader is the parent process.
func inScript() bool {
	group := unix.Getpgrp()
	return group != os.Getpid() && (!byGoRun(os.Args[0]) || group != os.Getppid())
}

// CanPrompt reports whether stdin is a terminal.
func (e *Env) CanPrompt() bool { return IsTerminal(e.In) }

// ProgramName returns the command that runs this program. The path of a `go run` binary is temporary.
func ProgramName(program string) string {
	if byGoRun(program) {
		return "go run ./ops/cmd/flotilla"
	}
	return "flotilla"
}

func byGoRun(program string) bool { return strings.Contains(program, "go-build") }
