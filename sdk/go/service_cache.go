package flotilla

import (
	"context"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/balance"
)

// servicesMax is a cache's capacity. Beyond it, the least recently used service is evicted.
const servicesMax = 1000

// A ServiceCache watches each service that you look up, and serves later lookups from memory. During an outage,
// it returns the last known instances. It is safe for concurrent use.
type ServiceCache struct {
	registry *Registry
	// balances is true if a Transport uses the pools of the services.
	balances bool

	mu       sync.RWMutex
	services map[string]*cachedService
	closed   bool
	watchers sync.WaitGroup
}

// cachedService holds a service's last known instances.
type cachedService struct {
	cancel context.CancelFunc
	// known is closed after the first result or error.
	known chan struct{}
	pool  balance.Pool[struct{}]

	mu        sync.Mutex
	instances []Instance
	err       error
	used      time.Time
}

// Cache returns an empty ServiceCache.
func (r *Registry) Cache() *ServiceCache {
	return &ServiceCache{registry: r, services: make(map[string]*cachedService)}
}

// Close stops watching services. Later lookups fail.
func (c *ServiceCache) Close() {
	c.mu.Lock()
	c.closed = true
	for _, s := range c.services {
		s.cancel()
	}
	c.mu.Unlock()
	c.watchers.Wait()
}

// Instances returns a service's instances. Do not modify them. The first lookup waits for the server.
func (c *ServiceCache) Instances(ctx context.Context, service string) ([]Instance, error) {
	_, instances, err := c.lookUp(ctx, service)
	return instances, err
}

func (c *ServiceCache) lookUp(ctx context.Context, service string) (*cachedService, []Instance, error) {
	c.mu.RLock()
	s := c.services[service]
	c.mu.RUnlock()
	if s == nil {
		var err error
		if s, err = c.follow(service); err != nil {
			return nil, nil, err
		}
	}
	select {
	case <-s.known:
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used = time.Now()
	return s, s.instances, s.err
}

func (c *ServiceCache) follow(name string) (*cachedService, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.services[name]; s != nil {
		return s, nil
	}
	if c.closed {
		return nil, ErrClosed
	}
	if len(c.services) >= servicesMax {
		c.forgetOldest()
	}
	ctx, cancel := context.WithCancel(context.Background()) //nolint:forbidigo // it outlives the lookup; Close ends it
	s := &cachedService{cancel: cancel, known: make(chan struct{}), used: time.Now()}
	c.services[name] = s
	c.watchers.Go(func() {
		defer cancel()
		s.watch(ctx, c, name)
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.services[name] == s {
			delete(c.services, name) // the next lookup starts a new watch
		}
	})
	return s, nil
}

// forgetOldest evicts the least recently used service. The caller must hold c.mu.
func (c *ServiceCache) forgetOldest() {
	var oldest string
	var least time.Time
	for name, s := range c.services {
		s.mu.Lock()
		if oldest == "" || s.used.Before(least) {
			oldest, least = name, s.used
		}
		s.mu.Unlock()
	}
	c.services[oldest].cancel()
	delete(c.services, oldest)
}

func (s *cachedService) watch(ctx context.Context, c *ServiceCache, name string) {
	known := sync.OnceFunc(func() { close(s.known) })
	for instances, err := range c.registry.Watch(ctx, name) {
		if err == nil && c.balances {
			s.pool.Update(poolMembers(instances))
		}
		s.mu.Lock()
		if s.err = err; err == nil {
			s.instances = instances
		}
		s.mu.Unlock()
		known()
	}
}
