package push

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// pushBrokenSlices is the number of measurement intervals with broken targets. Together, they outlast the default delivery timeout
// of 30 s, so they include retries to the hanging targets.
const pushBrokenSlices = 4

type pushIsolationResult struct {
	Alone  []pushSlice `json:"alone"`
	Beside []pushSlice `json:"beside_broken_targets"`
}

// pushSlice is the healthy target's latency during one measurement, and the node's resources afterward.
type pushSlice struct {
	Latency harness.Quantiles `json:"latency"`
	pushFootprint
}

func (p *pushBench) isolationStep(ctx context.Context) error {
	target, err := p.startHealthy(ctx)
	if err != nil {
		return err
	}
	defer target.server.Close()
	result := &pushIsolationResult{}
	if result.Alone, err = p.measureSlices(ctx, target, "alone", 2); err != nil {
		return err
	}
	var hung atomic.Int64
	hanging, hangUp, err := hangingURL(ctx, &hung)
	if err != nil {
		return err
	}
	defer hangUp()
	refusing, unbind, err := refusingURL()
	if err != nil {
		return err
	}
	defer unbind()
	if err := p.addBroken(ctx, hanging, refusing); err != nil {
		return err
	}
	if result.Beside, err = p.measureSlices(ctx, target, "beside broken targets", pushBrokenSlices); err != nil {
		return err
	}
	p.report.Push.Isolation = result
	fmt.Fprintf(p.Out, "push: %d broken targets (%d requests hung) multiply the mean p99 by %.2f\n",
		p.Opts.Push.Broken, hung.Load(), meanP99(result.Beside)/meanP99(result.Alone))
	return p.Diagnose(ctx, "push-isolation", p.info.OpsURL, func() error {
		_, err := target.latency(ctx, p.Opts.Push.Rate, harness.ProfileLoad)
		return err
	})
}

// addBroken creates push targets for the given URLs, which hang or refuse connections. Each target has default settings, and more
// queued messages than it can have in flight.
func (p *pushBench) addBroken(ctx context.Context, urls ...string) error {
	backlog := slices.Repeat([]flotilla.NewMessage{{Body: make([]byte, p.Opts.ValueBytes)}}, 20)
	return p.acrossTenants(ctx, "standard", p.Opts.Push.Broken, func(ns *flotilla.Namespace, i int) error {
		if _, err := ns.PushTargets.Set(ctx, strconv.Itoa(i), flotilla.PushSettings{URL: urls[i%len(urls)]}, nil); err != nil {
			return err
		}
		_, err := ns.Queue(strconv.Itoa(i)).SendAll(ctx, backlog...)
		return err
	})
}

func (p *pushBench) measureSlices(ctx context.Context, target *healthyTarget, label string, n int) (all []pushSlice, err error) {
	for range n {
		var s pushSlice
		if s.Latency, err = target.latency(ctx, p.Opts.Push.Rate, p.Opts.Push.During); err != nil {
			return nil, err
		}
		if s.pushFootprint, err = p.footprint(ctx); err != nil {
			return nil, err
		}
		fmt.Fprintf(p.Out, "push, %s: p50 %s, p99 %s; %v\n", label, harness.Latency(s.Latency.P50), harness.Latency(s.Latency.P99), s.pushFootprint)
		all = append(all, s)
	}
	return all, nil
}

func meanP99(all []pushSlice) (seconds float64) {
	for _, s := range all {
		seconds += s.Latency.P99.Seconds() / float64(len(all))
	}
	return seconds
}

// hangingURL returns the URL of a TCP listener that accepts connections and never responds. A real HTTP server would need thousands of
// goroutines, and the longer garbage collections would delay the healthy receiver in this process.
func hangingURL(ctx context.Context, accepted *atomic.Int64) (url string, hangUp func(), err error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	go func() {
		var open []net.Conn
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			open = append(open, conn)
			accepted.Add(1)
		}
		for _, conn := range open {
			_ = conn.Close()
		}
	}()
	return "http://" + listener.Addr().String(), func() { _ = listener.Close() }, nil
}

// refusingURL returns a URL that refuses connections. It binds a loopback port without listening, so that no other process can take the
// port.
func refusingURL() (url string, unbind func(), err error) {
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return "", nil, err
	}
	unbind = func() { _ = syscall.Close(socket) }
	bindErr := syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	name, err := syscall.Getsockname(socket)
	address, ok := name.(*syscall.SockaddrInet4)
	if bindErr != nil || !ok {
		unbind()
		return "", nil, fmt.Errorf("reserve a port: %w", errors.Join(bindErr, err))
	}
	return "http://127.0.0.1:" + strconv.Itoa(address.Port), unbind, nil
}
