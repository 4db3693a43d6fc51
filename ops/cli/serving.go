package cli

import (
	"fmt"
	"io"
	"log"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc/grpclog"

	"github.com/flotillakv/flotilla/ops/lossy"
)

// lastLinesMax is how long a command that ends waits for its last lines to be read.
const lastLinesMax = 500 * time.Millisecond

// serving runs a command that serves others, who must not feel it when nobody reads what
// the command prints: a log collector that is stopped closes the pipe, which would end
// the process by SIGPIPE, or leaves it full, and the log of a full disk cannot be written.
// The access log goes the same way; it is nil if there is to be none.
func serving(env *Env, o *nodeOptions, run func(env *Env, access io.Writer) error) error {
	out, errs := lossy.New(env.Out, o.logFormat.lostLines), lossy.New(env.Err, o.logFormat.lostLines)
	defer closeAll(out, errs)
	if env.Embedded == nil {
		signal.Ignore(syscall.SIGPIPE)
		// What libraries print by themselves goes the same way.
		log.SetOutput(o.logFormat.library(errs))
		if o.logFormat == formatJSON {
			log.SetFlags(0)
		}
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, o.logFormat.library(errs)))
	}
	unhindered := *env
	unhindered.Out, unhindered.Err = out, errs
	switch o.accessLog {
	case "":
		return run(&unhindered, nil)
	case "-":
		return run(&unhindered, jsonLines{errs})
	}
	file, err := openLogFile(o.accessLog)
	if err != nil {
		return fmt.Errorf("--access-log: %w", err)
	}
	access := lossy.New(file, formatJSON.lostLines)
	defer closeAll(access)
	return run(&unhindered, jsonLines{access})
}

// closeAll waits for last lines, of all writers together no longer than of one.
func closeAll(writers ...*lossy.Writer) {
	var closing sync.WaitGroup
	for _, w := range writers {
		closing.Go(func() { w.Close(lastLinesMax) })
	}
	closing.Wait()
}

// complain prints why a command failed, unless nobody reads it.
func complain(to io.Writer, err error) {
	w := lossy.New(to, formatText.lostLines)
	fmt.Fprintf(w, "flotilla: %s\n", describe(err))
	w.Close(lastLinesMax)
}
