package fleet

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// StepNames lists the valid values of -fleet-steps, in their default order.
const StepNames = "list,bill,backup,move,revoke,restart,wake,empty,expire,large,bulk"

// HasStep reports whether name is a step of -fleet-steps.
func HasStep(name string) bool { return fleetSteps()[name] != nil }

func fleetSteps() map[string]func(*fleet, context.Context) error {
	return map[string]func(*fleet, context.Context) error{
		"list": (*fleet).list, "bill": (*fleet).bill, "backup": (*fleet).backUp, "move": (*fleet).move, "revoke": (*fleet).revoke,
		"restart": (*fleet).restart, "wake": (*fleet).wake, "empty": (*fleet).empty, "expire": (*fleet).expire, "large": (*fleet).large,
		"bulk": (*fleet).bulk,
	}
}

// as returns a context that authenticates as a tenant.
func (f *fleet) as(ctx context.Context, tenant int) context.Context {
	return harness.AsTenant(ctx, f.Secrets[tenant])
}

// write writes all of a tenant's keys, and retries while the cluster is overloaded.
func (f *fleet) write(ctx context.Context, tenant int) error {
	txn := &flotillav1.TxnRequest{}
	for i := range fleetKeys {
		txn.Success = append(txn.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{
			Put: &flotillav1.PutRequest{Key: fmt.Appendf(nil, "key-%d", i), Value: harness.RandomBytes(f.Opts.ValueBytes)},
		}})
	}
	return persist(ctx, func() error {
		_, err := f.kv[tenant%len(f.kv)].Txn(f.as(ctx, tenant), txn)
		return err
	})
}

// persist retries a function for up to five minutes.
func persist(ctx context.Context, try func() error) error {
	for began := time.Now(); ; <-time.After(harness.ProbeInterval) {
		if err := try(); err == nil || ctx.Err() != nil || time.Since(began) > 5*time.Minute {
			return err
		}
	}
}

// grow creates the tenants that are missing, and writes their keys.
func (f *fleet) grow(ctx context.Context) error {
	first, n := len(f.Secrets), f.result.Tenants
	for _, secret := range f.Secrets {
		if secret != "" {
			n--
		}
	}
	if n == 0 && f.Written == first {
		return nil
	}
	f.Secrets = append(f.Secrets, make([]string, n)...)
	f.Progress.Begin("create tenants", n, "tenants")
	err := harness.InParallel(ctx, harness.TenantCreators, (n+harness.TenantsPerCall-1)/harness.TenantsPerCall, func(ctx context.Context, call int) error {
		list := make([]*adminv1.NewTenant, min(harness.TenantsPerCall, n-call*harness.TenantsPerCall))
		for i := range list {
			list[i] = &adminv1.NewTenant{Name: harness.TenantName(first + call*harness.TenantsPerCall + i), Plan: "unlimited"}
		}
		keys, err := harness.CreateTenants(ctx, f.operator, list...)
		copy(f.Secrets[first+call*harness.TenantsPerCall:], keys)
		f.Progress.Add(len(list))
		return err
	})
	if f.Progress.End(); err != nil {
		return err
	}
	f.Progress.Begin("write their keys", len(f.Secrets)-f.Written, "tenants")
	defer f.Progress.End()
	for f.Written < len(f.Secrets) { // in batches, so that an interrupted run can resume after the last complete batch
		part := min(fleetPart, len(f.Secrets)-f.Written)
		if err := harness.InParallel(ctx, harness.TenantCallers, part, func(ctx context.Context, i int) error {
			defer f.Progress.Add(1)
			if f.Secrets[f.Written+i] == "" {
				return nil
			}
			return f.write(ctx, f.Written+i)
		}); err != nil {
			return err
		}
		f.Written += part
	}
	return nil
}

// list reads pages at positions spread across the tenant list.
func (f *fleet) list(ctx context.Context) error {
	var times []time.Duration
	for _, tenant := range f.someTenants()[:min(200, f.result.Tenants)] {
		began := time.Now()
		if _, err := f.operator.ListTenants(ctx, &adminv1.ListTenantsRequest{PageToken: harness.TenantName(tenant)}); err != nil {
			return err
		}
		times = append(times, time.Since(began))
	}
	q := harness.QuantilesOf(times)
	f.note("a page of the list, p50", q.P50.Seconds(), "s")
	f.note("a page of the list, p99", q.P99.Seconds(), "s")
	return nil
}

func (f *fleet) bill(ctx context.Context) error {
	output, err := f.command(ctx, "the bill", "tenant", "bill", "--csv")
	if billed := strings.Count(output, "\nt-"); err == nil && billed < f.result.Tenants {
		return fmt.Errorf("the bill has %d tenants", billed)
	}
	return err
}

func (f *fleet) backUp(ctx context.Context) error {
	place := filepath.Join(f.home, "backups")
	if err := os.RemoveAll(place); err != nil {
		return err
	}
	if _, err := f.command(ctx, "a backup", "backup", "create", "--all", place); err != nil {
		return err
	}
	some := f.someTenants()
	if err := harness.InParallel(ctx, harness.TenantCallers, len(some), func(ctx context.Context, i int) error { return f.write(ctx, some[i]) }); err != nil {
		return err
	}
	output, err := f.command(ctx, "a backup when up to 1,000 have changed", "backup", "create", "--all", "--incremental", place)
	const packedFrom = 500 // with fewer tenants, a backup is not packed and does not report how many namespaces changed
	if err != nil || f.result.Tenants >= packedFrom && !strings.Contains(output, fmt.Sprintf(" %d namespaces changed", len(some))) {
		return errors.Join(err, fmt.Errorf("the backup says: %s", output))
	}
	_, err = f.command(ctx, "restoring one", "backup", "restore", place, fmt.Sprint("copy-", time.Now().Unix()), "--from", harness.TenantName(some[0]), "--api-keys", "new")
	return err
}

// move moves a namespace to another shard.
func (f *fleet) move(ctx context.Context) error {
	name, _, other, err := f.someNamespace(ctx)
	if err == nil {
		_, err = f.command(ctx, "moving one", "placement", "move-namespace", name, fmt.Sprint(other), "--wait", "--yes")
	}
	return err
}

// someNamespace returns a random namespace, its shard, and another data shard.
func (f *fleet) someNamespace(ctx context.Context) (name string, own, other uint64, err error) {
	tenant := harness.TenantName(f.someTenants()[0])
	placed, err := f.operator.GetPlacement(ctx, &adminv1.GetPlacementRequest{Tenant: tenant, Namespaces: []string{"default"}})
	if err != nil {
		return "", 0, 0, err
	}
	own = placed.GetNamespaceShards()["default"]
	placed, err = f.operator.GetPlacement(ctx, &adminv1.GetPlacementRequest{})
	for _, shard := range placed.GetShards() {
		if shard.GetId() != own {
			other = max(other, shard.GetId())
		}
	}
	return tenant + "/default", own, other, err
}

// empty measures how fast namespaces move off a shard that is being removed. It cancels the removal once fleetSome namespaces have moved.
// If the removal has already finished, it adds a replacement shard.
func (f *fleet) empty(ctx context.Context) error {
	_, id, _, err := f.someNamespace(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := f.operator.RemoveShard(ctx, &adminv1.RemoveShardRequest{Shard: id}); err != nil {
		return err
	}
	removal, err := f.removal(ctx, id)
	had := max(int(removal.GetNamespaces()), 1) // a tiny shard may be gone already
	moved, goal := 0, min(had, fleetSome)
	f.Progress.Begin("empty a shard", goal, "namespaces")
	for moved < goal && err == nil {
		err = persist(ctx, func() error {
			<-time.After(200 * time.Millisecond)
			removal, err := f.removal(ctx, id)
			more := had - int(removal.GetLeft()) - moved
			if err != nil || more <= 0 {
				return errors.Join(errors.New("no namespace is leaving the shard"), err)
			}
			f.Progress.Add(more)
			moved += more
			return nil
		})
	}
	if f.Progress.End(); err != nil {
		return err
	}
	f.note("namespaces moved per second", float64(moved)/time.Since(began).Seconds(), "")
	if _, err = f.operator.KeepShard(ctx, &adminv1.KeepShardRequest{Shard: id}); connect.CodeOf(err) == connect.CodeNotFound {
		_, err = f.operator.AddShards(ctx, &adminv1.AddShardsRequest{Count: 1})
	}
	return err
}

// removal returns the progress of a shard's removal, or nil once it is complete.
func (f *fleet) removal(ctx context.Context, id uint64) (*adminv1.ShardRemoval, error) {
	placed, err := f.operator.GetPlacement(ctx, &adminv1.GetPlacementRequest{})
	for _, shard := range placed.GetShards() {
		if shard.GetId() == id {
			return shard.GetRemoval(), nil
		}
	}
	return nil, err
}

// revoke revokes an API key that all nodes have accepted, and measures how soon they all reject it.
func (f *fleet) revoke(ctx context.Context) error {
	tenant := f.someTenants()[0]
	get := func(node int) error {
		_, err := f.kv[node].Get(f.as(ctx, tenant), &flotillav1.GetRequest{Key: []byte("key-0")})
		return err
	}
	for node := range f.nodes {
		if err := get(node); err != nil {
			return err
		}
	}
	next, err := f.operator.CreateAPIKey(ctx, &adminv1.CreateAPIKeyRequest{Tenant: harness.TenantName(tenant)}) // a tenant's last key cannot be revoked
	if err != nil {
		return err
	}
	began := time.Now()
	if _, err := f.operator.RevokeAPIKey(ctx, &adminv1.RevokeAPIKeyRequest{Tenant: harness.TenantName(tenant), Id: harness.KeyID(f.Secrets[tenant])}); err != nil {
		return err
	}
	for node := range f.nodes {
		if err := persist(ctx, func() error {
			if err := get(node); connect.CodeOf(err) != connect.CodeUnauthenticated {
				return errors.Join(errors.New("a revoked key is not refused"), err)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	f.note("revoking a key", time.Since(began).Seconds(), "s")
	f.Secrets[tenant] = next.GetSecret()
	return nil
}

// restart restarts the nodes one by one, while some tenants write through the SDK.
func (f *fleet) restart(ctx context.Context) error {
	if err := f.noteMemory("memory for each, after all this"); err != nil {
		return err
	}
	var urls []string
	for _, node := range f.nodes {
		urls = append(urls, harness.URLOf(node, "--listen-api"))
	}
	var callers sync.WaitGroup
	var over atomic.Bool
	var calls, failed atomic.Int64
	defer callers.Wait()
	defer over.Store(true)
	for _, tenant := range f.someTenants()[:min(16, f.result.Tenants)] {
		client, err := flotilla.New(flotilla.Config{URLs: urls, APIKey: f.Secrets[tenant]})
		if err != nil {
			return err
		}
		callers.Go(func() {
			defer client.Close()
			for ; !over.Load(); <-time.After(50 * time.Millisecond) {
				calls.Add(1)
				if _, err := client.Namespace("default").KV.Put(ctx, "key-0", harness.RandomBytes(f.Opts.ValueBytes), nil); err != nil {
					failed.Add(1)
					f.Progress.Say("a call has failed: %v", err)
				}
			}
		})
	}
	var slowest time.Duration
	for _, node := range f.nodes {
		took, err := f.restartNode(ctx, node)
		if err != nil {
			return err
		}
		slowest = max(slowest, took)
	}
	over.Store(true)
	callers.Wait()
	f.note("the slowest start of a node", slowest.Seconds(), "s")
	f.note("calls during a rolling restart", float64(calls.Load()), "")
	f.note("those that failed", float64(failed.Load()), "")
	return f.noteMemory("memory for each, at rest after that")
}

// restartNode restarts a node gracefully, and returns the time from its start until it is ready.
func (f *fleet) restartNode(ctx context.Context, node *harness.Server) (time.Duration, error) {
	if err := node.Process.Signal(syscall.SIGTERM); err != nil {
		return 0, err
	}
	select {
	case <-ctx.Done():
		return 0, ctx.Err()
	case <-node.Exited:
	}
	return f.startNode(ctx, node)
}

func (*fleet) startNode(ctx context.Context, node *harness.Server) (time.Duration, error) {
	began := time.Now()
	if err := node.Launch(); err != nil {
		return 0, err
	}
	err := persist(ctx, func() error {
		return harness.Fetch(ctx, harness.URLOf(node, "--listen-ops")+"/readyz", func(*http.Response) error { return nil })
	})
	return time.Since(began), err
}

// wake measures cold-cache reads. It sends one read for each sampled tenant, all at once and without retries. The nodes' caches are cold
// because the restart step normally runs first.
func (f *fleet) wake(ctx context.Context) error {
	some, began := f.someTenants(), time.Now()
	var failed atomic.Int64
	err := harness.InParallel(ctx, len(some), len(some), func(ctx context.Context, i int) error {
		if _, err := f.kv[i%len(f.kv)].Get(f.as(ctx, some[i]), &flotillav1.GetRequest{Key: []byte("key-0")}); err != nil && failed.Add(1) == 1 {
			f.Progress.Say("a call has failed: %v", err)
		}
		return nil
	})
	f.note("up to 1,000 wake at once", time.Since(began).Seconds(), "s")
	f.note("those that failed", float64(failed.Load()), "")
	return err
}

// expire deletes tenants without a grace period, and waits until they are gone.
func (f *fleet) expire(ctx context.Context) error {
	some, began := f.someTenants(), time.Now()
	if err := harness.InParallel(ctx, 16, len(some), func(ctx context.Context, i int) error {
		_, err := f.operator.DeleteTenant(ctx, &adminv1.DeleteTenantRequest{Tenant: harness.TenantName(some[i]), Grace: durationpb.New(0)})
		return err
	}); err != nil {
		return err
	}
	for _, tenant := range some {
		if err := f.awaitGone(ctx, harness.TenantName(tenant), 1, func(int) {}); err != nil {
			return err
		}
		f.Secrets[tenant] = ""
	}
	f.note("removing up to 1,000", time.Since(began).Seconds(), "s")
	return nil
}

// awaitGone waits until a deleted tenant is gone, and gives up if its namespace count stops falling. It reports progress by calling
// gone with the number of newly removed namespaces.
func (f *fleet) awaitGone(ctx context.Context, tenant string, namespaces int, gone func(int)) error {
	for exists := true; exists; {
		if err := persist(ctx, func() error {
			found, err := f.operator.GetTenant(ctx, &adminv1.GetTenantRequest{Tenant: tenant})
			left := int(found.GetTenant().GetNamespaces())
			if exists = connect.CodeOf(err) != connect.CodeNotFound; exists && (err != nil || left >= namespaces) {
				return errors.Join(errors.New("the removal of a deleted tenant is making no progress"), err)
			}
			gone(namespaces - left)
			namespaces = left
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// large creates and then deletes one large tenant. Its number of namespaces is a tenth of the cluster's number of tenants.
func (f *fleet) large(ctx context.Context) error {
	const perCall = 100
	name, namespaces, began := fmt.Sprint("large-", time.Now().Unix()), f.result.Tenants/10, time.Now()
	if _, err := harness.CreateTenants(ctx, f.operator, &adminv1.NewTenant{Name: name, Plan: "unlimited"}); err != nil {
		return err
	}
	f.Progress.Begin("create the namespaces of one tenant", namespaces, "namespaces")
	for first := 0; first < namespaces; first += perCall {
		req := &adminv1.CreateNamespacesRequest{Tenant: name}
		for i := first; i < min(first+perCall, namespaces); i++ {
			req.Names = append(req.Names, harness.NamespaceName(i))
		}
		if _, err := f.operator.CreateNamespaces(ctx, req); err != nil {
			return err
		}
		f.Progress.Add(len(req.GetNames()))
	}
	f.Progress.End()
	f.note("one tenant with a tenth as many namespaces: creating them", time.Since(began).Seconds(), "s")
	if _, err := f.command(ctx, "its usage", "tenant", "usage", name); err != nil {
		return err
	}
	began = time.Now()
	if _, err := f.operator.DeleteTenant(ctx, &adminv1.DeleteTenantRequest{Tenant: name, Grace: durationpb.New(0)}); err != nil {
		return err
	}
	f.Progress.Begin("remove that tenant", namespaces+1, "namespaces") // plus its default namespace
	err := f.awaitGone(ctx, name, namespaces+1, f.Progress.Add)
	if f.Progress.End(); err != nil {
		return err
	}
	f.note("removing it", time.Since(began).Seconds(), "s")
	return nil
}
