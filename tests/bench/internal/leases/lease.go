package leases

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const leaseGranters = 128

// leasesResult describes the cost of keeping many leases alive, and how promptly abandoned leases expire.
type leasesResult struct {
	Leases       int            `json:"leases"`
	TTLSeconds   float64        `json:"ttl_seconds"`
	GrantsPerSec float64        `json:"grants_per_second"`
	Seconds      float64        `json:"seconds"`
	ServerCPU    float64        `json:"server_cpu_percent"`
	ClientCPU    float64        `json:"client_cpu_percent"`
	Empty        harness.Memory `json:"empty"`
	Holding      harness.Memory `json:"holding"`
	// Expiry holds the expiry delays of additional leases, which have one key each and are never renewed.
	Expiry expirySpread `json:"expiry"`
	// AllGoneSeconds is how late the last lease expired after the client stopped renewing all leases.
	AllGoneSeconds float64 `json:"all_gone_seconds"`
}

// Measure holds many leases with one client and measures the CPU that
// the server takes to keep them alive.
func (b *Scenario) Measure(ctx context.Context) error {
	s, err := b.MakeSide("leases", b.Opts.FlotillaPath, harness.NewFlotillaSide)
	if err != nil {
		return err
	}
	defer s.Close()
	if _, err := s.Server.Start(ctx); err != nil {
		return err
	}
	readInfo := func() (harness.DevInfo, error) { return harness.ReadDevInfo(filepath.Join(s.Server.Dir, "data")) }
	holder, info, err := harness.ConnectFlotilla(readInfo)
	if err != nil {
		return err
	}
	defer holder.Close()
	r := &leasesResult{Leases: b.Opts.Leases, TTLSeconds: harness.LeaseTTL.Seconds()}
	u, err := s.Server.Usage()
	if err != nil {
		return err
	}
	r.Empty = u.Memory
	held, err := b.holdLeases(ctx, holder.Namespace(info.Namespace), r)
	if err != nil {
		return err
	}
	if err := harness.Wait(ctx, harness.LeaseSettle); err != nil {
		return err
	}
	b.Progress.Say("keep %s leases alive for %s", harness.Thousands(float64(len(held))), b.Opts.LeaseTime)
	if err := b.measureRenewals(ctx, s.Server, r); err != nil {
		return err
	}
	if b.Opts.ProfileDir != "" {
		if err := os.MkdirAll(b.Opts.ProfileDir, 0o755); err != nil {
			return err
		}
		if err := harness.FetchProfile(ctx, s, filepath.Join(b.Opts.ProfileDir, "leases-flotilla-server.pprof")); err != nil {
			return err
		}
	}
	observer, _, err := harness.ConnectFlotilla(readInfo)
	if err != nil {
		return err
	}
	defer observer.Close()
	ns := observer.Namespace(info.Namespace)
	if r.Expiry, err = measureExpiry(ctx, ns); err != nil {
		return err
	}
	for _, lease := range held {
		select {
		case <-lease.Lost():
			return fmt.Errorf("a lease was lost: %w", lease.Err())
		default:
		}
	}
	if err := holder.Close(); err != nil {
		return err
	}
	if r.AllGoneSeconds, err = waitForNoLeases(ctx, ns.Leases, time.Now().Add(harness.LeaseTTL)); err != nil {
		return err
	}
	b.report.Leases = r
	r.print(b.Out)
	return nil
}

func (b *Scenario) holdLeases(ctx context.Context, ns *flotilla.Namespace, r *leasesResult) ([]*flotilla.Lease, error) {
	held := make([]*flotilla.Lease, r.Leases)
	b.Progress.Begin("grant leases", r.Leases, "leases")
	begin := time.Now()
	err := harness.InParallel(ctx, leaseGranters, len(held), func(ctx context.Context, i int) (err error) {
		held[i], err = ns.Leases.Hold(ctx, harness.LeaseTTL, nil)
		b.Progress.Add(1)
		return err
	})
	b.Progress.End()
	r.GrantsPerSec = float64(r.Leases) / time.Since(begin).Seconds()
	return held, err
}

// measureRenewals measures CPU while nothing but renewals happens.
func (b *Scenario) measureRenewals(ctx context.Context, s *harness.Server, r *leasesResult) error {
	before, err := s.Usage()
	if err != nil {
		return err
	}
	clientBefore, err := harness.OwnCPU()
	if err != nil {
		return err
	}
	begin := time.Now()
	if err := harness.Wait(ctx, b.Opts.LeaseTime); err != nil {
		return err
	}
	after, err := s.Usage()
	if err != nil {
		return err
	}
	clientAfter, err := harness.OwnCPU()
	if err != nil {
		return err
	}
	took := time.Since(begin)
	r.Seconds, r.Holding = took.Seconds(), after.Memory
	r.ServerCPU = 100 * (after.CPU - before.CPU).Seconds() / took.Seconds()
	r.ClientCPU = 100 * (clientAfter - clientBefore).Seconds() / took.Seconds()
	return nil
}

// waitForNoLeases waits until a namespace has no leases, and returns the seconds elapsed since due.
func waitForNoLeases(ctx context.Context, leases *flotilla.Leases, due time.Time) (float64, error) {
	for {
		left := false
		for _, err := range leases.List(ctx) {
			if err != nil {
				return 0, err
			}
			left = true
			break
		}
		if !left {
			return time.Since(due).Seconds(), nil
		}
		if time.Since(due) > time.Minute {
			return 0, errors.New("leases do not end")
		}
		if err := harness.Wait(ctx, 10*time.Millisecond); err != nil {
			return 0, err
		}
	}
}

func (r *leasesResult) print(out io.Writer) {
	fmt.Fprintf(out, "\n%s leases of %gs, kept alive for %.0f s by one client\n",
		harness.Thousands(float64(r.Leases)), r.TTLSeconds, r.Seconds)
	var t harness.Table
	t.Row("", "CPU server+client", "RSS before", "RSS", "granted/s")
	t.Row("kept alive", fmt.Sprintf("%.1f+%.1f %%", r.ServerCPU, r.ClientCPU),
		harness.Megabytes(r.Empty.RSS), harness.Megabytes(r.Holding.RSS), harness.Thousands(r.GrantsPerSec))
	t.Print(out)
	fmt.Fprintf(out, "\n%d leases that were not kept alive ended after their TTL by\n", r.Expiry.Leases)
	t = harness.Table{}
	t.Row("", "min", "p50", "p99", "max")
	t.Row("seconds", fmt.Sprintf("%.3f", r.Expiry.Min), fmt.Sprintf("%.3f", r.Expiry.P50),
		fmt.Sprintf("%.3f", r.Expiry.P99), fmt.Sprintf("%.3f", r.Expiry.Max))
	t.Print(out)
	fmt.Fprintf(out, "\nwhen their holder had gone, all had ended %.2f s after their TTL\n", r.AllGoneSeconds)
}

// expirySpread is the distribution of expiry delays, in seconds. Each TTL counts from the response to the grant.
type expirySpread struct {
	Leases int     `json:"leases"`
	Min    float64 `json:"min"`
	P50    float64 `json:"p50"`
	P99    float64 `json:"p99"`
	Max    float64 `json:"max"`
}

func newExpirySpread(late []time.Duration) expirySpread {
	slices.Sort(late)
	at := func(p int) float64 { return harness.Percentile(late, p).Seconds() }
	return expirySpread{
		Leases: len(late), Min: late[0].Seconds(), P50: at(50), P99: at(99), Max: late[len(late)-1].Seconds(),
	}
}
