package push

import (
	"cmp"
	"context"
	"fmt"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// pushCallers is how many messages are outstanding while throughput is measured.
	pushCallers = 1024
	// pushPatience is how long to wait for outstanding deliveries after the load stops.
	pushPatience = 30 * time.Second
)

type pushRateResult struct {
	PerSecond float64 `json:"deliveries_per_second"`
	// CPU is the server's CPU time per message, including the send.
	CPU     time.Duration     `json:"cpu_per_message_ns"`
	Latency harness.Quantiles `json:"latency"`
}

func (p *pushBench) rateStep(ctx context.Context) error {
	target, err := p.startHealthy(ctx)
	if err != nil {
		return err
	}
	defer target.server.Close()
	o, result := p.Opts.Push, &pushRateResult{}
	before, err := p.server.Usage()
	if err != nil {
		return err
	}
	began := time.Now()
	delivered, err := target.saturate(ctx, o.During)
	if err != nil {
		return err
	}
	result.PerSecond = harness.PerSecond(delivered, time.Since(began))
	after, err := p.server.Usage()
	if err != nil {
		return err
	}
	result.CPU = (after.CPU - before.CPU) / time.Duration(max(delivered, 1))
	fmt.Fprintf(p.Out, "push: %s deliveries per second, %v of server CPU per message\n", harness.Thousands(result.PerSecond), result.CPU)
	if result.Latency, err = target.latency(ctx, o.Rate, o.During); err != nil {
		return err
	}
	fmt.Fprintf(p.Out, "push: from send to first attempt at %d per second: p50 %s, p99 %s\n", o.Rate, harness.Latency(result.Latency.P50), harness.Latency(result.Latency.P99))
	p.report.Push.Rate = result
	return p.Diagnose(ctx, "push", p.info.OpsURL, func() error {
		_, err := target.saturate(ctx, o.During)
		return err
	})
}

// healthyTarget sends messages, and verifies and acknowledges their deliveries.
type healthyTarget struct {
	server           *httptest.Server
	queue            *flotilla.Queue
	body             []byte
	sent, duplicates atomic.Int64
	waiting          sync.Map // maps the attribute "n" to a chan time.Time
}

// startHealthy returns a target that has been warmed up. The caller closes its server.
func (p *pushBench) startHealthy(ctx context.Context) (*healthyTarget, error) {
	h := &healthyTarget{queue: p.ns.Queue("healthy"), body: []byte(strings.Repeat("x", p.Opts.ValueBytes))}
	secret := webhook.NewSecret()
	handler, err := flotilla.NewPushHandler(h.receive, flotilla.PushHandlerOptions{Secrets: []string{secret}})
	if err != nil {
		return nil, err
	}
	h.server = httptest.NewServer(handler)
	settings := flotilla.PushSettings{URL: h.server.URL, Concurrency: p.Opts.Push.Concurrency}
	if _, err = p.ns.PushTargets.Set(ctx, h.queue.Name(), settings, &flotilla.SetPushOptions{SigningSecret: secret}); err == nil {
		_, err = h.saturate(ctx, max(p.Opts.WarmUp, time.Second))
	}
	if err != nil {
		h.server.Close()
	}
	return h, err
}

func (h *healthyTarget) receive(_ context.Context, m *flotilla.Message) error {
	waiter, _ := h.waiting.LoadAndDelete(m.Attributes["n"])
	if arrived, ok := waiter.(chan time.Time); ok {
		arrived <- time.Now()
	} else {
		h.duplicates.Add(1)
	}
	return nil
}

// roundTrip sends a message, and returns the time at which the target received it.
func (h *healthyTarget) roundTrip(ctx context.Context) (time.Time, error) {
	if n := h.duplicates.Load(); n > 0 {
		return time.Time{}, fmt.Errorf("%d messages were delivered twice", n)
	}
	n, arrived := strconv.FormatInt(h.sent.Add(1), 10), make(chan time.Time, 1)
	h.waiting.Store(n, arrived)
	if _, err := h.queue.Send(ctx, h.body, &flotilla.SendOptions{Attributes: map[string]string{"n": n}}); err != nil {
		return time.Time{}, err
	}
	select {
	case at := <-arrived:
		return at, nil
	case <-ctx.Done():
		return time.Time{}, fmt.Errorf("message %s was not delivered: %w", n, ctx.Err())
	}
}

// saturate sends messages as fast as they are delivered, and returns the number of deliveries.
func (h *healthyTarget) saturate(ctx context.Context, during time.Duration) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, during+pushPatience)
	defer cancel()
	began, before, errs := time.Now(), h.sent.Load(), make([]error, pushCallers)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() {
			for errs[i] == nil && time.Since(began) < during {
				_, errs[i] = h.roundTrip(ctx)
			}
		})
	}
	all.Wait()
	return int(h.sent.Load() - before), cmp.Or(errs...)
}

// latency sends messages at a fixed rate, and returns their delivery latencies. Latencies count from when a send was due, so that a
// stall cannot hide slow messages.
func (h *healthyTarget) latency(ctx context.Context, rate int, during time.Duration) (harness.Quantiles, error) {
	took := make([]time.Duration, harness.TimesDue(rate, time.Second, during))
	load := &harness.OpenLoad{Began: time.Now(), During: during}
	err := load.Run(ctx, func(ctx context.Context) {
		load.Each(ctx, rate, time.Second, func(ctx context.Context, i int, due time.Duration) {
			at, err := h.roundTrip(ctx)
			if err != nil {
				load.GiveUp(err)
			}
			took[i] = at.Sub(load.Began) - due
		})
	})
	return harness.QuantilesOf(took), err
}
