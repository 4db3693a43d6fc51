package events

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// eventsPage is the page size that kubectl and most controllers use.
	eventsPage = 500
	// eventsPhase is how long the quiet tenant is measured, and eventsPatience is how long a list may take.
	eventsPhase    = 20 * time.Second
	eventsPatience = 10 * time.Second
	quietRate      = 100
)

// eventsResult describes a control plane that lists many events, and its effect on a quiet tenant.
type eventsResult struct {
	Events int `json:"events"`
	// Paged is the duration of one paginated list without other load.
	Paged  time.Duration `json:"paged_ns"`
	Phases []eventsLoad  `json:"phases"`
}

type eventsLoad struct {
	Name  string            `json:"name"`
	Quiet harness.Quantiles `json:"quiet"`
	// Outcomes counts the lists by result.
	Outcomes map[string]int `json:"outcomes"`
	// Memory is the total for all nodes at the end.
	Memory int64 `json:"memory_bytes"`
}

// Measure times one tenant's listing of a large namespace through the etcd API. It then starts a new listing every second, even if
// earlier ones are still running, and measures the latency of a second, lightly loaded tenant.
func (b *Scenario) Measure(ctx context.Context) error {
	s, err := b.MakeSide("events", b.Opts.FlotillaPath, harness.NewFlotillaCluster)
	if err != nil {
		return err
	}
	defer s.Discard()
	if err := b.StartSide(ctx, s, 1); err != nil {
		return err
	}
	operator, err := harness.NewOperator(harness.DevInfo{OpsURL: harness.URLOf(s.Server, "--listen-ops")}, filepath.Join(s.Server.Dir, "data"))
	if err != nil {
		return err
	}
	secrets, err := harness.CreateTenants(ctx, operator, &adminv1.NewTenant{Name: "loud", Plan: "unlimited"}, &adminv1.NewTenant{Name: "quiet"})
	if err != nil {
		return err
	}
	var ports []string
	for _, node := range s.Server.Members() {
		ports = append(ports, strings.TrimPrefix(harness.URLOf(node, "--listen-etcd"), "http://"))
	}
	var tenants [2]*harness.EtcdTarget
	for i, secret := range secrets {
		if tenants[i], err = harness.ConnectEtcdAs(harness.KeyID(secret), secret, ports...); err != nil {
			return err
		}
		defer func() { _ = tenants[i].Close() }() // the error is irrelevant, because the server stops too
	}
	loud, quiet := tenants[0], tenants[1]
	if err := harness.Preload(ctx, &harness.Side{Name: "events", Clients: []harness.Target{loud}}, harness.NewData(b.Opts.Events, b.Opts.ValueBytes), b.Progress); err != nil {
		return err
	}
	if _, err := harness.Settle(ctx, s.Server, b.Opts.Pause); err != nil {
		return err
	}
	b.Progress.Say("list them once")
	r, began := &eventsResult{Events: b.Opts.Events}, time.Now()
	if err := listEvents(ctx, loud.Client, r.Events, eventsPage); err != nil {
		return err
	}
	r.Paged = time.Since(began)
	for _, phase := range []struct {
		name string
		page int64
	}{{"alone", -1}, {"lists in pages", eventsPage}, {"lists without a limit", 0}} {
		b.Progress.Say("a quiet tenant: %s", phase.name)
		load, err := besideLists(ctx, quiet, phase.page >= 0, func(ctx context.Context) error { return listEvents(ctx, loud.Client, r.Events, phase.page) })
		used, usageErr := s.Server.Usage()
		if err := errors.Join(err, usageErr); err != nil {
			return fmt.Errorf("%s: %w", phase.name, err)
		}
		load.Name, load.Memory = phase.name, used.RSS
		r.Phases = append(r.Phases, load)
	}
	b.report.Events = r
	r.print(b.Out)
	return nil
}

// listEvents reads all keys as kube-apiserver does, and checks the remaining count in each page.
func listEvents(ctx context.Context, client *clientv3.Client, events int, limit int64) error {
	for from, revision, left := harness.KeyName(0), int64(0), int64(events); left > 0; {
		page, err := client.Get(ctx, from, clientv3.WithRange(harness.KeyName(events)), clientv3.WithLimit(limit), clientv3.WithRev(revision))
		if err != nil {
			return err
		}
		if page.Count != left || len(page.Kvs) == 0 {
			return fmt.Errorf("a page has %d keys and counts %d, and %d are left", len(page.Kvs), page.Count, left)
		}
		from, revision, left = string(page.Kvs[len(page.Kvs)-1].Key)+"\x00", cmp.Or(revision, page.Header.Revision), left-int64(len(page.Kvs))
	}
	return nil
}

// besideLists runs the quiet tenant's reads and writes at a fixed rate. If listing is set, it also starts one list per second.
func besideLists(ctx context.Context, quiet *harness.EtcdTarget, listing bool, list func(context.Context) error) (eventsLoad, error) {
	load, result := &harness.OpenLoad{Began: time.Now(), During: eventsPhase}, eventsLoad{Outcomes: make(map[string]int)}
	var mu sync.Mutex
	var calls sync.WaitGroup
	var times []time.Duration
	var failed error
	for i := 0; load.Reach(ctx, time.Duration(i)*time.Second/quietRate); i++ {
		due := load.Began.Add(time.Duration(i) * time.Second / quietRate)
		calls.Go(func() {
			_, err := quiet.Client.Do(ctx, []clientv3.Op{clientv3.OpPut("key", "value"), clientv3.OpGet("key")}[i%2])
			mu.Lock()
			defer mu.Unlock()
			times, failed = append(times, time.Since(due)), cmp.Or(failed, err)
		})
		if !listing || i%quietRate != 0 {
			continue
		}
		calls.Go(func() {
			limited, cancel := context.WithTimeout(ctx, eventsPatience)
			defer cancel()
			outcome := "done"
			if err := list(limited); limited.Err() != nil {
				outcome = fmt.Sprint("given up after ", eventsPatience)
			} else if err != nil {
				outcome = err.Error()
			}
			mu.Lock()
			defer mu.Unlock()
			result.Outcomes[outcome]++
		})
	}
	calls.Wait()
	if err := cmp.Or(ctx.Err(), failed); err != nil {
		return result, err
	}
	result.Quiet = harness.QuantilesOf(times)
	return result, nil
}

func (r *eventsResult) print(out io.Writer) {
	var t harness.Table
	t.Row("a quiet tenant", "p50", "p99", "memory of the nodes")
	for _, p := range r.Phases {
		t.Row(p.Name, harness.Latency(p.Quiet.P50), harness.Latency(p.Quiet.P99), harness.Thousands(float64(p.Memory>>20))+" MB")
	}
	fmt.Fprintln(out)
	t.Print(out)
	fmt.Fprintf(out, "One list of %s events in pages of %d takes %s. Of those that began each second:\n", harness.Thousands(float64(r.Events)), eventsPage, harness.Latency(r.Paged))
	for _, p := range r.Phases {
		for outcome, lists := range p.Outcomes {
			fmt.Fprintf(out, "  %d %s: %s\n", lists, p.Name, outcome)
		}
	}
}
