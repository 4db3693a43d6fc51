// Package flotillagrpc provides a grpc-go resolver for Flotilla services, with load balancing by zone,
// weight and open calls.
package flotillagrpc

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/serviceconfig"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/sdk/go/internal/balance"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// Scheme is the target scheme. For example, flotilla:///orders resolves the "orders" service.
const Scheme = "flotilla"

// Options configures a Resolver.
type Options struct {
	// Zone is the caller's zone. Instances in this zone are preferred.
	Zone string
}

// Resolver returns a resolver that looks up services in the registry.
//
//	conn, err := grpc.NewClient("flotilla:///orders", grpc.WithResolvers(flotillagrpc.Resolver(ns.Registry, nil)), ...)
//
// If the registry is unavailable or returns errors, the connection uses the last known instances.
func Resolver(registry *flotilla.Registry, opts *Options) resolver.Builder {
	if opts == nil {
		opts = &Options{}
	}
	return &builder{registry, *opts}
}

type builder struct {
	registry *flotilla.Registry
	opts     Options
}

// Scheme implements resolver.Builder.
func (b *builder) Scheme() string { return Scheme }

// Build implements resolver.Builder.
func (b *builder) Build(target resolver.Target, cc resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	ctx, cancel := context.WithCancel(context.Background()) //nolint:forbidigo // it lives as long as the connection; Close ends it
	r := &serviceResolver{cancel: cancel, done: make(chan struct{})}
	config := cc.ParseServiceConfig(`{"loadBalancingConfig": [{"` + policy + `": {}}]}`)
	go func() {
		defer close(r.done)
		r.follow(ctx, b, target.Endpoint(), cc, config)
	}()
	return r, nil
}

// serviceResolver watches a service for one connection.
type serviceResolver struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// ResolveNow implements resolver.Resolver. It does nothing, because changes are pushed.
func (*serviceResolver) ResolveNow(resolver.ResolveNowOptions) {}

// Close implements resolver.Resolver.
func (r *serviceResolver) Close() {
	r.cancel()
	<-r.done
}

func (r *serviceResolver) follow(ctx context.Context, b *builder, service string, cc resolver.ClientConn, config *serviceconfig.ParseResult) {
	known := &table{zone: b.opts.Zone}
	backoff := pacing.Backoff{First: pauseFirst, Max: pauseMax}
	for n := 0; ; n++ {
		err := r.watch(ctx, b, service, cc, config, known)
		if ctx.Err() != nil {
			return
		}
		cc.ReportError(err) // fails RPCs only if there are no instances yet
		if errors.Is(err, flotilla.ErrInvalid) || errors.Is(err, flotilla.ErrClosed) {
			return
		}
		if !pacing.Sleep(ctx, pacing.EqualJitter(backoff.Delay(n))) {
			return
		}
	}
}

// watch updates the connection's addresses until the registry returns an error.
func (r *serviceResolver) watch(ctx context.Context, b *builder, service string, cc resolver.ClientConn, config *serviceconfig.ParseResult, known *table) error {
	for instances, err := range b.registry.Watch(ctx, service) {
		if err != nil {
			return err
		}
		state := resolver.State{ServiceConfig: config}
		byAddress := make(map[string]flotilla.Instance, len(instances))
		for _, i := range instances {
			if i.Health == flotilla.HealthCritical {
				continue
			}
			address := net.JoinHostPort(i.Address, strconv.Itoa(i.Port))
			byAddress[address] = i
			state.Addresses = append(state.Addresses, resolver.Address{Addr: address, Attributes: attributes.New(tableKey{}, known)})
		}
		known.instances.Store(&byAddress)
		_ = cc.UpdateState(state) // RPCs report an empty address list
	}
	return ctx.Err()
}

// The backoff range after registry errors.
const (
	pauseFirst = time.Second
	pauseMax   = 30 * time.Second
)

// table maps addresses to instances. All addresses share one table, so a weight change causes no reconnect.
type table struct {
	zone      string
	instances atomic.Pointer[map[string]flotilla.Instance]
	connected balance.Pool[balancer.SubConn]
}

type tableKey struct{}
