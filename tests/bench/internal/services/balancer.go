package services

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// balancedInstances are divided evenly among balancedZones. The caller is in zone 0.
	balancedInstances = 90
	balancedZones     = 3
	balancedPerSecond = 500
	// balancedTimeout is the caller's timeout. Calls are counted from this long after the fault.
	balancedTimeout = time.Second
	// faultAfter gives the caller time to open connections to the instances.
	faultAfter = time.Second
	// failedPercentMax is the share of failed calls from which the run fails.
	failedPercentMax = 1
)

// A fault breaks some instances, which stay registered.
type fault struct {
	name    string
	affects func(instance int) bool
	// silent instances accept requests and never respond. The others reject connections.
	silent bool
}

// balancerResult counts the calls after one fault.
type balancerResult struct {
	Fault string `json:"fault"`
	// FailedAtFirst counts the failed calls that began within one timeout of the fault. Calls and Failed count the later ones.
	FailedAtFirst int `json:"failed_at_first"`
	Calls         int `json:"calls"`
	Failed        int `json:"failed"`
}

// MeasureBalancer counts the calls that fail through the Go SDK's HTTP load balancer while some listed instances are broken.
func (b *Scenario) MeasureBalancer(ctx context.Context) error {
	s, client, info, err := b.RunFlotilla(ctx, "balancer")
	if err != nil {
		return err
	}
	defer s.Close()
	defer client.Close()

	var table harness.Table
	var missed error
	table.Row("fault", "failed in the first second", "later calls", "failed", "share")
	for n, f := range []fault{
		{name: "the caller's zone is dead", affects: func(i int) bool { return i%balancedZones == 0 }},
		{name: "a tenth of the instances are silent", affects: func(i int) bool { return i%10 == 0 }, silent: true},
	} {
		b.Progress.Say("call a service while %s", f.name)
		r, err := b.callThrough(ctx, client.Namespace(info.Namespace).Registry, serviceName(n), f)
		if err != nil {
			return err
		}
		b.report.Balancer = append(b.report.Balancer, r)
		percent := 100 * float64(r.Failed) / float64(r.Calls)
		table.Row(f.name, strconv.Itoa(r.FailedAtFirst), strconv.Itoa(r.Calls), strconv.Itoa(r.Failed), fmt.Sprintf("%.2f%%", percent))
		if percent >= failedPercentMax {
			missed = errors.Join(missed, fmt.Errorf("%.2f%% of the calls failed while %s", percent, f.name))
		}
	}
	table.Print(b.Out)
	return missed
}

// callThrough starts a service, and calls it at a fixed rate before and after a fault.
func (b *Scenario) callThrough(ctx context.Context, registry *flotilla.Registry, service string, f fault) (balancerResult, error) {
	var begun atomic.Bool
	var affected []*httptest.Server
	for i := range balancedInstances {
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if f.silent && f.affects(i) && begun.Load() {
				<-r.Context().Done()
			}
		}))
		defer server.Close()
		if f.affects(i) {
			affected = append(affected, server)
		}
		address, _ := server.Listener.Addr().(*net.TCPAddr)
		instance := flotilla.Instance{Service: service, Address: address.IP.String(), Port: address.Port, Zone: strconv.Itoa(i % balancedZones)}
		if _, err := registry.Register(ctx, instance, nil); err != nil {
			return balancerResult{}, err
		}
	}
	transport := registry.Transport(&flotilla.TransportOptions{Zone: "0"})
	defer transport.Close()
	caller := &http.Client{Transport: transport, Timeout: balancedTimeout}

	const countedFrom = faultAfter + balancedTimeout
	load := &harness.OpenLoad{Began: time.Now(), During: countedFrom + b.Opts.Balancer, WaitingMax: 10 * balancedPerSecond}
	inject := func(ctx context.Context) {
		if begun.Store(load.Reach(ctx, faultAfter)); !f.silent {
			for _, server := range affected {
				server.Close()
			}
		}
	}
	err := load.Run(ctx, inject, func(ctx context.Context) {
		load.Each(ctx, balancedPerSecond, time.Second, func(ctx context.Context, _ int, due time.Duration) {
			_, _ = load.Call(ctx, 0, due, func(ctx context.Context) (int64, error) { return 0, get(ctx, caller, "http://"+service) }) // it is recorded
		})
	})

	r := balancerResult{Fault: f.name}
	for _, call := range load.Calls {
		failed := &r.FailedAtFirst
		if call.Due >= countedFrom {
			r.Calls++
			failed = &r.Failed
		}
		if call.Took == harness.Never {
			*failed++
		}
	}
	return r, err
}

func get(ctx context.Context, caller *http.Client, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	response, err := caller.Do(request)
	if err != nil {
		return err
	}
	return response.Body.Close()
}
