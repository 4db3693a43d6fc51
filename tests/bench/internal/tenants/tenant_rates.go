package tenants

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// tenantRounds is how often each of the two compared setups is measured. They run alternately.
	tenantRounds = 5
	tenantSlice  = 3 * time.Second
	tenantValue  = 256
)

// tenantRates compares the throughput of many small tenants with that of one tenant with the same total number of keys.
type tenantRates struct {
	Keys int        `json:"keys_of_each"`
	Put  manyAndOne `json:"put"`
	Get  manyAndOne `json:"get"`
}

type manyAndOne struct {
	Many float64 `json:"many"`
	One  float64 `json:"one"`
}

// spreadKeys divides keys equally among tenants. It sets the API key on each call, because an SDK client supports only one.
type spreadKeys struct {
	kv      flotillav1connect.KVServiceClient
	secrets []string
	each    int
}

func (s *spreadKeys) key(i int) []byte { return fmt.Appendf(nil, "bench/%012d", i) }

// as returns a context that authenticates as a tenant.
func (s *spreadKeys) as(ctx context.Context, tenant int) context.Context {
	return harness.AsTenant(ctx, s.secrets[tenant])
}

// fill writes all keys.
func (s *spreadKeys) fill(ctx context.Context, p *harness.Progress) error {
	calls := (s.each + harness.FillKeys - 1) / harness.FillKeys
	p.Begin("write the keys of tenants", len(s.secrets)*s.each, "keys")
	defer p.End()
	return harness.InParallel(ctx, harness.Fillers, len(s.secrets)*calls, func(ctx context.Context, call int) error {
		first := call % calls * harness.FillKeys
		txn := &flotillav1.TxnRequest{}
		for i := first; i < min(first+harness.FillKeys, s.each); i++ {
			txn.Success = append(txn.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{
				Put: &flotillav1.PutRequest{Key: s.key(i), Value: harness.RandomBytes(tenantValue)},
			}})
		}
		_, err := s.kv.Txn(s.as(ctx, call/calls), txn)
		p.Add(len(txn.GetSuccess()))
		return err
	})
}

func (s *spreadKeys) put(ctx context.Context) error {
	_, err := s.kv.Put(s.as(ctx, rand.IntN(len(s.secrets))), &flotillav1.PutRequest{Key: s.key(rand.IntN(s.each)), Value: harness.RandomBytes(tenantValue)})
	return err
}

func (s *spreadKeys) get(ctx context.Context) error {
	_, err := s.kv.Get(s.as(ctx, rand.IntN(len(s.secrets))), &flotillav1.GetRequest{Key: s.key(rand.IntN(s.each))})
	return err
}

// callsPerSecond runs concurrent callers for the given time, and returns their throughput.
func callsPerSecond(ctx context.Context, during time.Duration, call func(context.Context) error) (float64, error) {
	var made atomic.Int64
	var callers sync.WaitGroup
	errs := make([]error, harness.TenantCallers)
	began := time.Now()
	for i := range errs {
		callers.Go(func() {
			for errs[i] == nil && time.Since(began) < during {
				errs[i] = call(ctx)
				made.Add(1)
			}
		})
	}
	callers.Wait()
	return harness.PerSecond(int(made.Load()), time.Since(began)), errors.Join(errs...)
}

// measureTenantRates compares calls to keys spread over many tenants with calls to the same number of keys in one tenant.
func (b *Scenario) measureTenantRates(ctx context.Context, info harness.DevInfo, dataDir string, secrets []string) (*tenantRates, error) {
	operator, err := harness.NewOperator(info, dataDir)
	if err != nil {
		return nil, err
	}
	alone, err := harness.CreateTenants(ctx, operator, &adminv1.NewTenant{Name: "alone", Plan: "unlimited"})
	if err != nil {
		return nil, err
	}
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	kv := flotillav1connect.NewKVServiceClient(&http.Client{Transport: &http.Transport{Protocols: protocols}}, info.APIURL)
	// These calls are not batched, so the rates are lower than with the SDK.
	many := &spreadKeys{kv: kv, secrets: secrets, each: b.Opts.TenantKeys}
	one := &spreadKeys{kv: kv, secrets: alone, each: len(secrets) * b.Opts.TenantKeys}
	for _, s := range []*spreadKeys{many, one} {
		if err := s.fill(ctx, b.Progress); err != nil {
			return nil, fmt.Errorf("write the keys of tenants: %w", err)
		}
	}
	r := &tenantRates{Keys: b.Opts.TenantKeys}
	for range tenantRounds {
		for _, slice := range []struct {
			into *float64
			call func(context.Context) error
		}{{&r.Put.Many, many.put}, {&r.Put.One, one.put}, {&r.Get.Many, many.get}, {&r.Get.One, one.get}} {
			rate, err := callsPerSecond(ctx, tenantSlice, slice.call)
			if err != nil {
				return nil, err
			}
			*slice.into += rate / tenantRounds
		}
	}
	return r, nil
}
