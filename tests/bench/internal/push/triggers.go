package push

import (
	"cmp"
	"context"
	"fmt"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	triggerRate = 2000
	triggerKeys = 1000
	// triggerRounds is how often the throughput of a neighboring namespace is measured with each trigger setup. The setups alternate.
	triggerRounds  = 5
	triggerCallers = 64
	idleTriggers   = 20
)

type triggerResult struct {
	Latency harness.Quantiles `json:"latency"`
	// These fields hold the median puts per second of a neighboring namespace, while the namespace with the triggers receives
	// triggerRate writes per second.
	Without       float64 `json:"puts_beside_no_triggers"`
	BesideIdle    float64 `json:"puts_beside_idle_triggers"`
	BesideSending float64 `json:"puts_beside_a_sending_trigger"`
}

// triggersStep measures the latency of triggers, and their effect on the throughput of another namespace.
func (p *pushBench) triggersStep(ctx context.Context) (err error) {
	result := &triggerResult{}
	if result.Latency, err = p.writeToPost(ctx); err != nil {
		return err
	}
	fmt.Fprintf(p.Out, "triggers: from write to POST at %d per second: p50 %s, p99 %s\n", triggerRate, harness.Latency(result.Latency.P50), harness.Latency(result.Latency.P99))
	p.report.Push.Triggers = result
	return p.acrossTenants(ctx, "unlimited", 1, func(other *flotilla.Namespace, _ int) error {
		conditions := [...][]string{nil, slices.Repeat([]string{"idle/"}, idleTriggers), {"k/"}}
		var rates [len(conditions)][]float64
		for round := range triggerRounds {
			for i := range conditions {
				at := (round + i) % len(conditions)
				rate, err := p.putsBeside(ctx, other, conditions[at])
				if err != nil {
					return err
				}
				rates[at] = append(rates[at], rate)
			}
		}
		for i, median := range []*float64{&result.Without, &result.BesideIdle, &result.BesideSending} {
			slices.Sort(rates[i])
			*median = rates[i][triggerRounds/2]
			fmt.Fprintf(p.Out, "triggers: another namespace beside %s: %s puts per second (%s to %s), ratio %.3f\n",
				[]string{"no triggers", "idle triggers", "a sending trigger"}[i],
				harness.Thousands(*median), harness.Thousands(rates[i][0]), harness.Thousands(rates[i][triggerRounds-1]), *median/result.Without)
		}
		return nil
	})
}

// writeToPost measures the time from when a write was due until its change arrives through a FIFO queue's push target.
func (p *pushBench) writeToPost(ctx context.Context) (harness.Quantiles, error) {
	const name = "pushed"
	took := make([]time.Duration, harness.TimesDue(triggerRate, time.Second, p.Opts.Push.During))
	var waiting sync.Map // maps each value to a chan time.Time
	var unexpected atomic.Int64
	secret := webhook.NewSecret()
	handler, err := flotilla.NewPushHandler(func(_ context.Context, m *flotilla.Message) error {
		change, err := flotilla.ParseKeyChange(m.Body)
		if err != nil {
			return err
		}
		waiter, _ := waiting.LoadAndDelete(string(change.Value))
		if arrived, ok := waiter.(chan time.Time); ok {
			arrived <- time.Now()
		} else {
			unexpected.Add(1)
		}
		return nil
	}, flotilla.PushHandlerOptions{Secrets: []string{secret}})
	if err != nil {
		return harness.Quantiles{}, err
	}
	receiver := httptest.NewServer(handler)
	defer receiver.Close()
	queueErr := p.ns.Queue(name).Set(ctx, flotilla.QueueSettings{FIFO: true})
	settings := flotilla.PushSettings{URL: receiver.URL, Concurrency: p.Opts.Push.Concurrency}
	_, targetErr := p.ns.PushTargets.Set(ctx, name, settings, &flotilla.SetPushOptions{SigningSecret: secret})
	_, err = p.ns.Triggers.Set(ctx, name, flotilla.TriggerSettings{Prefix: "k/", Queue: name, IncludeValues: true}, nil)
	if err := cmp.Or(queueErr, targetErr, err); err != nil {
		return harness.Quantiles{}, err
	}

	for range 2 { // the first run warms up the connections
		err = p.atTriggerRate(ctx, func(ctx context.Context, i int, due time.Time) error {
			arrived := make(chan time.Time, 1)
			waiting.Store(strconv.Itoa(i), arrived)
			if err := p.writeChange(ctx, i, due); err != nil {
				return err
			}
			select {
			case at := <-arrived:
				took[i] = at.Sub(due)
				return nil
			case <-ctx.Done():
				return fmt.Errorf("change %d was not delivered: %w", i, ctx.Err())
			}
		})
		if err != nil {
			return harness.Quantiles{}, err
		}
	}
	if n := unexpected.Load(); n > 0 {
		return harness.Quantiles{}, fmt.Errorf("%d changes were delivered twice", n)
	}
	_, err = p.ns.Triggers.Delete(ctx, name)
	return harness.QuantilesOf(took), err
}

// putsBeside returns the puts per second of the namespace other. Meanwhile, the benchmark's main namespace receives writes and has
// triggers on the given prefixes.
func (p *pushBench) putsBeside(ctx context.Context, other *flotilla.Namespace, prefixes []string) (float64, error) {
	for i, prefix := range prefixes {
		if _, err := p.ns.Triggers.Set(ctx, strconv.Itoa(i), flotilla.TriggerSettings{Prefix: prefix, Queue: "changes"}, nil); err != nil {
			return 0, err
		}
	}
	var puts atomic.Int64
	var callers sync.WaitGroup
	began, value, errs := time.Now(), make([]byte, p.Opts.ValueBytes), make([]error, triggerCallers)
	for i := range errs {
		callers.Go(func() {
			for errs[i] == nil && time.Since(began) < p.Opts.Push.During {
				_, errs[i] = other.KV.Put(ctx, strconv.FormatInt(puts.Add(1)%triggerKeys, 10), value, nil)
			}
		})
	}
	err := p.atTriggerRate(ctx, p.writeChange)
	callers.Wait()
	for i := 0; i < len(prefixes) && err == nil; i++ {
		_, err = p.ns.Triggers.Delete(ctx, strconv.Itoa(i))
	}
	return harness.PerSecond(int(puts.Load()), p.Opts.Push.During), cmp.Or(err, cmp.Or(errs...))
}

func (p *pushBench) writeChange(ctx context.Context, i int, _ time.Time) error {
	_, err := p.ns.KV.Put(ctx, "k/"+strconv.Itoa(i%triggerKeys), []byte(strconv.Itoa(i)), nil)
	return err
}

func (p *pushBench) atTriggerRate(ctx context.Context, do func(ctx context.Context, i int, due time.Time) error) error {
	load := &harness.OpenLoad{Began: time.Now(), During: p.Opts.Push.During}
	return load.Run(ctx, func(ctx context.Context) {
		load.Each(ctx, triggerRate, time.Second, func(ctx context.Context, i int, due time.Duration) {
			if err := do(ctx, i, load.Began.Add(due)); err != nil {
				load.GiveUp(err)
			}
		})
	})
}
