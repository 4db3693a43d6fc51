package tenants

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"time"

	"connectrpc.com/connect"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// tenantsAsked is the number of tenants whose first two requests after a restart are timed.
const tenantsAsked = 500

// tenantsResult holds the measurements of a node with many tenants, each with a namespace and a key.
type tenantsResult struct {
	Tenants   int               `json:"tenants"`
	PerSecond float64           `json:"created_per_second"`
	Empty     harness.NodeState `json:"empty"`
	Filled    harness.NodeState `json:"filled"`
	// First is the latency of a tenant's first request after a restart, which loads its records. Second is that of the next request.
	First  harness.Quantiles `json:"first_request"`
	Second harness.Quantiles `json:"second_request"`
	// Rates is nil unless the tenants have data.
	Rates *tenantRates `json:"rates,omitempty"`
}

// Measure measures the tenant creation rate, the resources per tenant, and the cost of loading their API keys.
func (b *Scenario) Measure(ctx context.Context) error {
	s, err := b.MakeSide("tenants", b.Opts.FlotillaPath, harness.NewFlotillaSide)
	if err != nil {
		return err
	}
	defer s.Close()
	if _, err := s.Server.Start(ctx); err != nil {
		return err
	}
	data := filepath.Join(s.Server.Dir, "data")
	info, err := harness.ReadDevInfo(data)
	if err != nil {
		return err
	}
	r := &tenantsResult{Tenants: b.Opts.Tenants}
	note := func(into *harness.NodeState) error {
		u, err := s.Server.Usage()
		if err != nil {
			return err
		}
		goroutines, err := harness.CountGoroutines(ctx, info.OpsURL)
		*into = harness.NodeState{Memory: u.Memory, Goroutines: goroutines}
		return err
	}
	if err := note(&r.Empty); err != nil {
		return err
	}
	began := time.Now()
	keys, err := b.fillTenants(ctx, info, data)
	if err != nil {
		return fmt.Errorf("create tenants: %w", err)
	}
	r.PerSecond = float64(b.Opts.Tenants) / time.Since(began).Seconds()
	if err := note(&r.Filled); err != nil {
		return err
	}
	if _, err := s.Server.Restart(ctx); err != nil {
		return err
	}
	if info, err = harness.ReadDevInfo(data); err != nil {
		return err
	}
	if r.First, r.Second, err = askTwice(ctx, info, some(keys, tenantsAsked)); err != nil {
		return err
	}
	if b.Opts.TenantKeys > 0 {
		if r.Rates, err = b.measureTenantRates(ctx, info, data, keys); err != nil {
			return err
		}
	}
	b.report.Tenants = r
	b.report.printTenants(b.Out)
	return nil
}

// some returns evenly spaced elements of a list: at least n and fewer than 2n, or all of them if the list is shorter than n.
func some(list []string, n int) []string {
	step := max(1, len(list)/n)
	var picked []string
	for i := 0; i < len(list); i += step {
		picked = append(picked, list[i])
	}
	return picked
}

// fillTenants creates the tenants, and returns their API keys.
func (b *Scenario) fillTenants(ctx context.Context, info harness.DevInfo, data string) ([]string, error) {
	operator, err := harness.NewOperator(info, data)
	if err != nil {
		return nil, err
	}
	n := b.Opts.Tenants
	secrets := make([]string, n)
	b.Progress.Begin("create tenants", n, "tenants")
	defer b.Progress.End()
	calls := (n + harness.TenantsPerCall - 1) / harness.TenantsPerCall
	err = harness.InParallel(ctx, harness.TenantCreators, calls, func(ctx context.Context, call int) error {
		first := call * harness.TenantsPerCall
		list := make([]*adminv1.NewTenant, min(harness.TenantsPerCall, n-first))
		for i := range list {
			list[i] = &adminv1.NewTenant{Name: fmt.Sprintf("bench-%07d", first+i), Plan: "unlimited"}
		}
		keys, err := harness.CreateTenants(ctx, operator, list...)
		if err != nil {
			return err
		}
		copy(secrets[first:], keys)
		b.Progress.Add(len(list))
		return nil
	})
	return secrets, err
}

// askTwice times two consecutive requests per tenant, over an established connection.
func askTwice(ctx context.Context, info harness.DevInfo, keys []string) (first, second harness.Quantiles, err error) {
	kv := flotillav1connect.NewKVServiceClient(http.DefaultClient, info.APIURL)
	get := func(key string) (time.Duration, error) {
		ctx, call := connect.NewClientContext(ctx)
		call.RequestHeader().Set("Authorization", "Bearer "+key)
		began := time.Now()
		_, err := kv.Get(ctx, &flotillav1.GetRequest{Key: []byte("none")})
		return time.Since(began), err
	}
	if _, err := get(info.APIKey); err != nil { // opens the connection
		return first, second, err
	}
	var times [2][]time.Duration
	for _, key := range keys {
		for i := range times {
			took, err := get(key)
			if err != nil {
				return first, second, err
			}
			times[i] = append(times[i], took)
		}
	}
	return harness.QuantilesOf(times[0]), harness.QuantilesOf(times[1]), nil
}

// printTenants prints the results for a node with many tenants.
func (r *report) printTenants(out io.Writer) {
	n := r.Tenants
	var t harness.Table
	t.Row("tenants", "RSS", "anon", "peak", "goroutines")
	for _, row := range []struct {
		moment string
		state  harness.NodeState
	}{{"none", n.Empty}, {harness.Thousands(float64(n.Tenants)), n.Filled}} {
		m := row.state.Memory
		t.Row(row.moment, harness.Megabytes(m.RSS), harness.Megabytes(m.Anon), harness.Megabytes(m.Peak), fmt.Sprint(row.state.Goroutines))
	}
	fmt.Fprintln(out)
	t.Print(out)
	fmt.Fprintf(out, "%s tenants created a second; a tenant's first request after a restart p50 %s p99 %s, its second %s %s\n",
		harness.Thousands(n.PerSecond), n.First.P50, n.First.P99, n.Second.P50, n.Second.P99)
	if rates := n.Rates; rates != nil {
		fmt.Fprintf(out, "%d keys each: put %s/s, get %s/s; one tenant with as many keys as all: put %s/s, get %s/s (%.2f, %.2f)\n",
			rates.Keys, harness.Thousands(rates.Put.Many), harness.Thousands(rates.Get.Many), harness.Thousands(rates.Put.One), harness.Thousands(rates.Get.One),
			rates.Put.Many/rates.Put.One, rates.Get.Many/rates.Get.One)
	}
}
