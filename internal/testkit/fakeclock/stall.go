package fakeclock

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"syscall"
	"time"
)

// stallCheckInterval is in real time.
const stallCheckInterval = 2 * time.Second

var (
	busy       = regexp.MustCompile(`(?m)^goroutine \d+ \[(running|runnable|syscall|GC |preempted|semacquire).*synctest bubble`)
	notDurable = regexp.MustCompile(`^goroutine \d+ \[[^(\]]*synctest bubble`)
)

// watchForStalls exits the process if the bubble can make no progress: none of its goroutines runs, but some wait in a way
// that stops the fake clock. It also exits once the process has used cpuLimit. It never looks at elapsed time, so load cannot trigger it.
func watchForStalls(cpuLimit time.Duration) (stop func()) {
	done := make(chan struct{})
	go func() {
		for stalled := 0; ; {
			before := cpuTime()
			select {
			case <-done:
				return
			case <-time.After(stallCheckInterval):
			}
			if cpuTime() > cpuLimit {
				fmt.Fprintf(os.Stderr, "The test has used more than %s of CPU time. All goroutines:\n\n%s\n", cpuLimit, allStacks())
				os.Exit(1)
			}
			if cpuTime()-before > stallCheckInterval/100 { // it makes progress, and stacks are expensive
				stalled = 0
				continue
			}
			all := allStacks()
			if stalled++; busy.Match(all) {
				stalled = 0
			}
			if stalled == 2 {
				fmt.Fprintln(os.Stderr, "The fake clock has stopped, because these goroutines are not durably blocked:")
				for stack := range bytes.SplitSeq(all, []byte("\n\n")) {
					if notDurable.Match(stack) {
						fmt.Fprintf(os.Stderr, "\n%s\n", stack)
					}
				}
				fmt.Fprintf(os.Stderr, "\nAll goroutines:\n\n%s\n", all)
				os.Exit(1)
			}
		}
	}()
	return func() { close(done) }
}

func allStacks() []byte {
	stacks := make([]byte, 32<<20)
	return stacks[:runtime.Stack(stacks, true)]
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
