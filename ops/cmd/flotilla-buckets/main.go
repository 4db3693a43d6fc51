// Command flotilla-buckets accesses object storage for flotilla, which starts it for backups in a bucket.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/flotillakv/flotilla/ops/data/buckets"
	"github.com/flotillakv/flotilla/ops/data/buckets/clouds"
)

func main() {
	caller, err := buckets.Caller()
	if err != nil {
		fmt.Fprintln(os.Stderr, buckets.ProgramName+":", err)
		os.Exit(2)
	}
	// Terminals and service managers signal both processes. The parent decides what to finish, and this process exits
	// with it.
	signal.Notify(make(chan os.Signal, 1), os.Interrupt, syscall.SIGTERM)
	buckets.Serve(caller, clouds.Open)
}
