package push

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// ConcurrencyDefault is the default of Config.Concurrency.
	ConcurrencyDefault = 8192
	// workersMax limits the queues that a node serves at once. The others signal again later.
	workersMax = 16_384
	// cacheSize is the number of namespace names, and of rotated keys, that a node caches.
	cacheSize = 16_384
	// settleTimeout is how long a stopping node tries to report its canceled requests.
	settleTimeout = time.Second
)

// Config configures a Sender.
type Config struct {
	// Off makes the node leave all requests to other nodes.
	Off bool
	// Concurrency limits the node's requests. A large message counts as several: see queue.PushWeight.
	Concurrency int
	// HTTP has the egress policy.
	HTTP webhook.Config

	ClusterID, NodeID string
	Exec              *route.Executor
	Catalog           *catalog.Catalog
	// Nodes and Peer find the other nodes. They are nil on a standalone node.
	Nodes func() map[string]*internalv1.NodeRecord
	Peer  func(node string) (internalv1grpc.MembershipServiceClient, error)
	// Metrics may be nil.
	Metrics prometheus.Registerer
	Log     *slog.Logger
}

// A Sender makes a node's requests to push targets. It runs no goroutine while it is idle.
type Sender struct {
	cfg     Config
	client  *webhook.Client
	limiter *limiter
	metrics *metrics
	names   *lru.Cache[tenancy.NamespaceID, namespace]
	// latestKeys maps the origin of a rotated API key to its last known successor.
	latestKeys *lru.Cache[string, string]
	// forwardFailures shifts the choice of node after each failure.
	forwardFailures atomic.Uint64
	draining        atomic.Bool
	running         sync.WaitGroup

	mu sync.Mutex
	// life is nil before Start and after Stop.
	life    *lifetime
	workers map[queueID]*worker
	shares  *fair.Budget[tenancy.NamespaceID] // of workers
	// outboxes has the signals to forward. A node has an entry while a goroutine forwards to it.
	outboxes map[string]map[queueID]struct{}
	// triggerWorkers has the namespaces whose triggers are sending, and triggerBuckets paces each tenant's batches.
	triggerWorkers map[tenancy.NamespaceID]*triggerWorker
	triggerBuckets *lru.Cache[tenancy.TenantID, pacing.Bucket]
}

// lifetime lets a shutdown cancel the HTTP requests before the operations that settle them.
type lifetime struct {
	operations, requests             context.Context //nolint:containedctx // signals start the work, not callers
	cancelOperations, cancelRequests context.CancelFunc
	// Triggers have nothing to settle, so they stop first.
	triggers       context.Context //nolint:containedctx // as above
	cancelTriggers context.CancelFunc
}

type queueID struct {
	namespace tenancy.NamespaceID
	name      string
}

type namespace struct {
	id     tenancy.NamespaceID
	tenant tenancy.TenantID
	name   string
}

// NewSender returns a Sender, which ignores signals until Start.
func NewSender(cfg Config) *Sender {
	s := &Sender{
		cfg: cfg, client: webhook.NewClient(cfg.HTTP), metrics: newMetrics(cfg.Metrics),
		workers: make(map[queueID]*worker), shares: fair.NewBudget(workersMax, tenancy.SystemNamespace), outboxes: make(map[string]map[queueID]struct{}),
	}
	s.limiter = newLimiter(cmp.Or(cfg.Concurrency, ConcurrencyDefault), s.metrics)
	s.names, _ = lru.New[tenancy.NamespaceID, namespace](cacheSize) // fails only for sizes below 1
	s.latestKeys, _ = lru.New[string, string](cacheSize)
	s.triggerBuckets, _ = lru.New[tenancy.TenantID, pacing.Bucket](cacheSize)
	s.triggerWorkers = make(map[tenancy.NamespaceID]*triggerWorker)
	return s
}

// Start enables delivery. Once ctx is done, no new requests start. The caller must call Stop.
func (s *Sender) Start(ctx context.Context) {
	operations, cancelOperations := context.WithCancel(context.WithoutCancel(ctx))
	requests, cancelRequests := context.WithCancel(operations)
	triggers, cancelTriggers := context.WithCancel(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.life = &lifetime{operations, requests, cancelOperations, cancelRequests, triggers, cancelTriggers}
	context.AfterFunc(ctx, s.drain)
}

// Notify reports that a queue's target has deliverable messages. It does not block.
func (s *Sender) Notify(namespace tenancy.NamespaceID, name string) {
	if id := (queueID{namespace, name}); s.sends() {
		s.wake(id)
	} else {
		s.forward(id)
	}
}

// Stop waits for running requests until ctx is done. It then cancels them. Their messages are redelivered once the
// requests would have timed out.
func (s *Sender) Stop(ctx context.Context) {
	s.mu.Lock()
	life := s.life
	s.life = nil
	s.mu.Unlock()
	s.drain()
	life.cancelTriggers()
	stopped := make(chan struct{})
	go func() {
		s.running.Wait()
		close(stopped)
	}()
	select {
	case <-stopped:
	case <-ctx.Done():
	}
	life.cancelRequests()
	defer time.AfterFunc(settleTimeout, life.cancelOperations).Stop()
	<-stopped
	life.cancelOperations()
	s.client.Close()
}

func (s *Sender) sends() bool { return !s.cfg.Off && !s.draining.Load() }

func (s *Sender) drain() {
	s.draining.Store(true)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.workers {
		poke(w.wake)
	}
}

// wake signals a queue's worker, and starts it if necessary.
func (s *Sender) wake(id queueID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch w, life := s.workers[id], s.life; {
	case w != nil:
		w.signaled.Store(true)
		poke(w.wake)
	case life == nil:
	case !s.shares.Fits(id.namespace, 1):
		s.metrics.postponed(byTenant)
	default:
		w = &worker{Sender: s, id: id, wake: make(chan struct{}, 1), requests: make(map[string]*request), more: true, weight: 1}
		s.workers[id] = w
		s.shares.Take(id.namespace, 1)
		s.metrics.targets.Inc()
		s.running.Go(func() {
			err := w.run(life)
			s.retire(w)
			if err != nil { // the queue signals again later
				s.cfg.Log.Debug("push delivery postponed", "namespace_id", uint64(id.namespace), "err", err)
			} else if w.signaled.Load() {
				s.Notify(id.namespace, id.name)
			}
		})
	}
}

func (s *Sender) retire(w *worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.workers, w.id)
	s.shares.GiveBack(w.id.namespace, 1)
	s.metrics.targets.Dec()
}

// findNamespace looks up a namespace's tenant and name, which never change.
func (s *Sender) findNamespace(ctx context.Context, id tenancy.NamespaceID) (namespace, error) {
	if ns, ok := s.names.Get(id); ok {
		return ns, nil
	}
	ctx, cancel := retry.WithDeadline(ctx)
	defer cancel()
	tenant, name, err := s.cfg.Catalog.FindNamespace(ctx, id)
	ns := namespace{id, tenant, name}
	if err == nil {
		s.names.Add(id, ns)
	}
	return ns, err
}

// poke wakes the reader of a channel with a buffer of one.
func poke(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
