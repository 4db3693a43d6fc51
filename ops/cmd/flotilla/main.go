// Command flotilla is the Flotilla server and CLI.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	_ "time/tzdata" // schedules need time zones, which many container images lack

	"github.com/flotillakv/flotilla/ops/cli"
	"github.com/flotillakv/flotilla/ops/cmd/flotilla/internal/workdir"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal kills the process immediately
	code := cli.Main(ctx, cli.System(), os.Args[1:])
	stop()
	if code != 0 && workdir.Left {
		fmt.Fprintln(os.Stderr, "Note: this user cannot access the working directory, so relative paths do not work.")
	}
	os.Exit(code)
}
