package chaos

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/tests/process"
)

// accountInterval is how often the nodes' progress is polled.
const accountInterval = 100 * time.Millisecond

// account is a type that records each node's view of a shard while a test waits for the shard to become available.
type account struct {
	began time.Time
	ended chan struct{}
	done  sync.WaitGroup
	// lines is a field that lists the recorded changes with their elapsed times. Until the polling goroutine has finished, no other
	// goroutine may access this field.
	lines []string
}

// startAccount polls all nodes until the stop method is called.
func startAccount(c *process.Cluster, shard uint64) *account {
	a := &account{began: time.Now(), ended: make(chan struct{})}
	a.done.Go(func() { a.run(c, shard) })
	return a
}

func (a *account) run(c *process.Cluster, shard uint64) {
	ticker := time.NewTicker(accountInterval)
	defer ticker.Stop()
	said := make([]string, len(c.Nodes))
	for i := range said {
		said[i] = "not asked"
	}
	for {
		for i := range c.Nodes {
			says := c.Progress(i, shard).String()
			if says == said[i] {
				continue
			}
			said[i] = says
			a.lines = append(a.lines, fmt.Sprintf("%8s n%d: %s", time.Since(a.began).Round(time.Millisecond), i+1, says))
		}
		select {
		case <-a.ended:
			return
		case <-ticker.C:
		}
	}
}

// stop stops polling and returns the recorded changes.
func (a *account) stop() string {
	close(a.ended)
	a.done.Wait()
	return strings.Join(a.lines, "\n")
}
