package serve

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc/grpclog"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/lossy"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/node"
)

// withLogging sets up the log and the access log in cfg, and calls run with output that never blocks. Clients must
// not be affected if a log collector stops reading, a closed pipe raises SIGPIPE, or the log's disk is full.
func withLogging(env *term.Env, o *nodeOptions, cfg *node.Config, run func(*term.Env) error) error {
	out, errs := lossy.New(env.Out, o.logFormat.lostLines), lossy.New(env.Err, o.logFormat.lostLines)
	defer closeAll(out, errs)
	if o.embedded == nil {
		signal.Ignore(syscall.SIGPIPE)
		// Redirect the logs of libraries as well.
		log.SetOutput(o.logFormat.library(errs))
		if o.logFormat == formatJSON {
			log.SetFlags(0)
		}
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, o.logFormat.library(errs)))
	}
	nonblocking := *env
	nonblocking.Out, nonblocking.Err = out, errs
	switch o.accessLog {
	case "":
	case "-":
		cfg.AccessLog = jsonLines{errs}
	default:
		file, err := openLogFile(o.accessLog)
		if err != nil {
			return fmt.Errorf("--access-log: %w", err)
		}
		access := lossy.New(file, formatJSON.lostLines)
		defer closeAll(access)
		cfg.AccessLog = jsonLines{access}
	}
	cfg.Log = slog.New(o.logFormat.handler(errs, o.logLevel))
	return run(&nonblocking)
}

// closeAll flushes the writers concurrently, so that their timeouts do not add up.
func closeAll(writers ...*lossy.Writer) {
	var closing sync.WaitGroup
	for _, w := range writers {
		closing.Go(func() { w.Close(exit.FlushTimeout) })
	}
	closing.Wait()
}

// logFormat is the value of --log-format. The zero value means text.
type logFormat string

const (
	formatText logFormat = "text"
	formatJSON logFormat = "json"
)

// String implements pflag.Value.
func (f *logFormat) String() string {
	if *f == "" {
		return string(formatText)
	}
	return string(*f)
}

// Set implements pflag.Value.
func (f *logFormat) Set(name string) error {
	if *f = logFormat(strings.ToLower(name)); *f != formatText && *f != formatJSON {
		return errors.New("expected text or json")
	}
	return nil
}

// Type implements pflag.Value.
func (*logFormat) Type() string { return "format" }

// handler returns a log handler for the format.
func (f logFormat) handler(to io.Writer, least slog.Level) slog.Handler {
	options := &slog.HandlerOptions{Level: least}
	if f == formatJSON {
		return slog.NewJSONHandler(jsonLines{to}, options)
	}
	return slog.NewTextHandler(to, options)
}

// jsonLines escapes terminal control characters in JSON.
type jsonLines struct{ to io.Writer }

// Write implements io.Writer.
func (l jsonLines) Write(lines []byte) (int, error) {
	if _, err := l.to.Write(term.EscapeJSON(lines)); err != nil {
		return 0, err //nolint:wrapcheck // a transparent wrapper
	}
	return len(lines), nil
}

// lostLines returns a log line that reports how many lines were dropped.
func (f logFormat) lostLines(lines int) []byte {
	var line bytes.Buffer
	slog.New(f.handler(&line, slog.LevelWarn)).Warn("log lines were dropped because the output was blocked or full", "lines", lines)
	return line.Bytes()
}

// library returns the writer for the logs of libraries. In JSON format, it wraps each line so that the log stays
// parsable.
func (f logFormat) library(to io.Writer) io.Writer {
	if f != formatJSON {
		return to
	}
	return libraryLines{slog.New(f.handler(to, slog.LevelWarn))}
}

type libraryLines struct{ log *slog.Logger }

// Write implements io.Writer.
func (l libraryLines) Write(lines []byte) (int, error) {
	for line := range bytes.Lines(lines) {
		l.log.Warn("library log message", "text", string(bytes.TrimSpace(line)))
	}
	return len(lines), nil
}

// rotationCheckInterval is the minimum time between checks for log rotation.
const rotationCheckInterval = time.Second

// logFile is a file that is recreated after log rotation moves it. It is not safe for concurrent use.
type logFile struct {
	path    string
	file    *os.File // nil if reopening failed
	checked time.Time
}

func openLogFile(path string) (*logFile, error) {
	if strings.HasPrefix(path, "--") { // the value was omitted, so the next flag was consumed instead
		return nil, exit.Usagef("%q looks like a flag: specify a file name, or use ./%s if that is the name", path, path)
	}
	l := &logFile{path: path}
	return l, l.open()
}

func (l *logFile) open() (err error) {
	l.checked = time.Now()
	if l.file, err = os.OpenFile(l.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600); err != nil {
		l.file = nil
		return fmt.Errorf("open log file: %w", err)
	}
	return nil
}

// isCurrent reports whether the path still refers to the open file.
func (l *logFile) isCurrent() bool {
	if l.file == nil {
		return false
	}
	open, err := l.file.Stat()
	if err != nil {
		return false
	}
	named, err := os.Stat(l.path)
	return err == nil && os.SameFile(open, named)
}

// Write implements io.Writer.
func (l *logFile) Write(lines []byte) (int, error) {
	if l.file == nil || time.Since(l.checked) >= rotationCheckInterval {
		l.checked = time.Now()
		if !l.isCurrent() {
			if err := errors.Join(l.Close(), l.open()); err != nil {
				return 0, err
			}
		}
	}
	return l.file.Write(lines) //nolint:wrapcheck // the caller only counts the dropped lines
}

// Close implements io.Closer.
func (l *logFile) Close() error {
	if l.file == nil {
		return nil
	}
	err := l.file.Close()
	l.file = nil
	return err //nolint:wrapcheck // the error includes the path
}
