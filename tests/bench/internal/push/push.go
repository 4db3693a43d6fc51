package push

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const pushStepNames = "rate,isolation,idle,triggers"

// BindFlags defines -push and its related flags.
func BindFlags(o *harness.PushOptions, f *flag.FlagSet) {
	f.Func("push", "also measure push targets: all, or some of "+pushStepNames, func(list string) error {
		if list == "all" {
			list = pushStepNames
		}
		o.Steps = strings.Split(list, ",")
		return nil
	})
	f.DurationVar(&o.During, "push-time", 10*time.Second, "duration of each measurement of -push")
	f.IntVar(&o.Rate, "push-rate", 2500, "messages per second while -push measures latency")
	f.IntVar(&o.Concurrency, "push-concurrency", 256, "concurrency limit of the healthy target of -push")
	f.IntVar(&o.Broken, "push-broken", 1000, "targets that hang or refuse connections in -push isolation")
	f.IntVar(&o.Idle, "push-idle", 100_000, "targets in -push idle")
}

// Validate checks the flags that BindFlags defines.
func Validate(o *harness.PushOptions, nodes int) error {
	for _, name := range o.Steps {
		switch {
		case pushSteps()[name] == nil:
			return fmt.Errorf("-push: unknown step %q: expected all, or some of %s", name, pushStepNames)
		case nodes != 1:
			return errors.New("-push requires -nodes 1")
		case o.During <= 0 || min(o.Rate, o.Concurrency, o.Broken, o.Idle) <= 0:
			return errors.New("-push-time, -push-rate, -push-concurrency, -push-broken and -push-idle must be positive")
		}
	}
	return nil
}

// pushResult contains the results of the selected steps.
type pushResult struct {
	Rate      *pushRateResult      `json:"rate,omitempty"`
	Isolation *pushIsolationResult `json:"isolation,omitempty"`
	Idle      *pushIdleResult      `json:"idle,omitempty"`
	Triggers  *triggerResult       `json:"triggers,omitempty"`
}

// pushBench holds the state of one step of the push benchmark. Each step runs on a new node.
type pushBench struct {
	*Scenario
	server *harness.Server
	info   harness.DevInfo
	ns     *flotilla.Namespace
}

func pushSteps() map[string]func(*pushBench, context.Context) error {
	return map[string]func(*pushBench, context.Context) error{
		"rate": (*pushBench).rateStep, "isolation": (*pushBench).isolationStep, "idle": (*pushBench).idleStep,
		"triggers": (*pushBench).triggersStep,
	}
}

// Measure runs each step of -push on a new node.
func (b *Scenario) Measure(ctx context.Context) error {
	for _, name := range b.Opts.Push.Steps {
		b.Progress.Say("push targets: %s", name)
		b.report.Push = cmp.Or(b.report.Push, &pushResult{})
		s, client, info, err := b.RunFlotilla(ctx, "push-"+name)
		if err != nil {
			return err
		}
		err = pushSteps()[name](&pushBench{Scenario: b, server: s.Server, info: info, ns: client.Namespace(info.Namespace)}, ctx)
		client.Close()
		s.Close()
		if err != nil {
			return fmt.Errorf("-push %s: %w", name, err)
		}
	}
	return nil
}

// acrossTenants creates up to 100 tenants, and divides n calls of do among them.
func (p *pushBench) acrossTenants(ctx context.Context, plan string, n int, do func(ns *flotilla.Namespace, i int) error) error {
	operator, err := harness.NewOperator(p.info, filepath.Join(p.server.Dir, "data"))
	if err != nil {
		return err
	}
	tenants := make([]*adminv1.NewTenant, min(n, 100))
	for i := range tenants {
		tenants[i] = &adminv1.NewTenant{Name: harness.TenantName(i), Plan: plan}
	}
	keys, err := harness.CreateTenants(ctx, operator, tenants...)
	if err != nil {
		return err
	}
	errs := make([]error, len(keys))
	var all sync.WaitGroup
	for tenant, key := range keys {
		all.Go(func() {
			client, err := flotilla.New(flotilla.Config{URL: p.info.APIURL, APIKey: key, Timeout: time.Minute})
			if errs[tenant] = err; err != nil {
				return
			}
			defer client.Close()
			for i := tenant; i < n && errs[tenant] == nil; i += len(keys) {
				errs[tenant] = do(client.Namespace("default"), i)
			}
		})
	}
	all.Wait()
	return cmp.Or(errs...)
}
