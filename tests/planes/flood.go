package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// floodVariable is an environment variable that makes this binary flood a control plane. Its value is the floodOrders.
const floodVariable = "PLANES_FLOOD"

type floodOrders struct {
	At      store
	Callers int
}

// startFlood floods a control plane until stop is called. stop returns a summary of the calls.
func startFlood(ctx context.Context, s *site, name string, at store) (stop func() (string, error), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	orders, err := json.Marshal(floodOrders{at, s.flooders})
	if err != nil {
		return nil, err
	}
	cmd := s.lowCommand(ctx, self)
	cmd.Env = append(cmd.Env, floodVariable+"="+string(orders))
	p, err := s.start(name, cmd)
	if err != nil {
		return nil, err
	}
	return func() (string, error) {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have exited already
		if <-p.done; !cmd.ProcessState.Success() {
			return "", errors.New("the flood has failed: " + p.tail())
		}
		return p.tail(), nil
	}, nil
}

// flood updates objects in a tight loop. After a rejection, a caller backs off much less than a well-behaved client would.
func flood(ctx context.Context, text string) error {
	var orders floodOrders
	if err := json.Unmarshal([]byte(text), &orders); err != nil {
		return err
	}
	p, err := openPlane(orders.At, 0)
	if err != nil {
		return err
	}
	defer p.close()
	var written, refused atomic.Int64
	var callers sync.WaitGroup
	began := time.Now()
	for i := range orders.Callers {
		callers.Go(func() {
			for ctx.Err() == nil {
				if p.write(ctx, p.pods, objectKey("pods", pods+i), objectBytes, time.Now()) == nil {
					written.Add(1)
				} else if wait(ctx, 10*time.Millisecond) {
					refused.Add(1)
				}
			}
		})
	}
	callers.Wait()
	seconds := time.Since(began).Seconds()
	fmt.Fprintf(os.Stdout, "flooded with %.0f writes a second, and %.0f more that were refused\n", float64(written.Load())/seconds, float64(refused.Load())/seconds)
	if written.Load() == 0 {
		return errors.New("nothing was written")
	}
	return nil
}
