// Command flotilla is Flotilla: the node, and the tool that talks to one.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	_ "time/tzdata" // schedules have time zones, and many a container has none

	"github.com/flotillakv/flotilla/ops/cli"
	"github.com/flotillakv/flotilla/ops/internal/workdir"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	code := cli.Main(ctx, cli.System(), os.Args[1:])
	stop()
	if code != 0 && workdir.Left {
		fmt.Fprintln(os.Stderr, "Note: this user cannot access the working directory, so relative paths do not work.")
	}
	os.Exit(code)
}
