// Command flotilla-buckets speaks to object storage for flotilla, which starts it when a backup is in a bucket.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/flotillakv/flotilla/ops/buckets"
	"github.com/flotillakv/flotilla/ops/buckets/clouds"
)

func main() {
	caller, err := buckets.Caller()
	if err != nil {
		fmt.Fprintln(os.Stderr, buckets.ProgramName+":", err)
		os.Exit(2)
	}
	// Terminals and service managers signal both programs. The caller decides what is still to be done, and this one ends with it.
	signal.Notify(make(chan os.Signal, 1), os.Interrupt, syscall.SIGTERM)
	buckets.Serve(caller, clouds.Open)
}
