package flotilla

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	// leadersMax limits the number of cached leaders, and of detours.
	leadersMax = 1024
	// avoidFor is how long leader hints for a failed endpoint are ignored. Its peers may reach it when we cannot.
	avoidFor = 5 * time.Second
	// returnAfter is how long after its failure a nearby endpoint is preferred to those in other regions again.
	returnAfter = 30 * time.Second
)

// endpoints selects a server for each request. Requests go to the current endpoint, which advances on failure.
// If a namespace's leader is a known endpoint, its requests go there to save a hop. Callers handle retries.
// Endpoints are identified by index.
type endpoints struct {
	client connect.HTTPClient
	urls   []*url.URL
	hosts  []string // normalized URLs for find
	// known is copy-on-write, because every call reads it and it rarely changes.
	known atomic.Pointer[knownEndpoints]
	// failingSince records when each endpoint started failing, or nil after a success.
	failingSince []atomic.Pointer[time.Time]
	// misconfigured records whether each endpoint's last request failed with a configError.
	misconfigured []atomic.Bool
	support       []streamSupport // per endpoint
	health        *health
	// responds reports whether an endpoint has responded since it last failed. If not, it starts a probe.
	responds func(index int) bool
	// spread runs after the next successful response if spreadDue is set. movedFrom is the endpoint that it has left, or nil.
	spread    func()
	spreadDue atomic.Bool
	movedFrom atomic.Pointer[int]
	unused    *disconnector

	mu           sync.Mutex                       // serializes updates to known
	avoidUntil   []time.Time                      // per endpoint: ignore leader hints until this time
	fullUntil    []time.Time                      // per endpoint: assume until this time that it rejects new connections
	lastFailover time.Time                        // the last failover from a suspected partition
	bindings     map[string]map[*binding]struct{} // by namespace
}

// knownEndpoints is a snapshot of the routing state.
type knownEndpoints struct {
	current int
	order   []int          // all endpoints, in failover order
	nearby  int            // how many endpoints at the start of order are known to be in the client's region
	leaders map[string]int // endpoint index by namespace
	detours map[string]int // likewise
}

func newEndpoints(client connect.HTTPClient, addresses []string) *endpoints {
	e := &endpoints{
		client: client, avoidUntil: make([]time.Time, len(addresses)), fullUntil: make([]time.Time, len(addresses)),
		responds: func(int) bool { return true }, bindings: make(map[string]map[*binding]struct{}),
		failingSince:  make([]atomic.Pointer[time.Time], len(addresses)),
		misconfigured: make([]atomic.Bool, len(addresses)), support: make([]streamSupport, len(addresses)),
	}
	var order []int
	for index, address := range addresses {
		order = append(order, index)
		if u, err := url.Parse(address); err == nil { // it was validated
			e.urls = append(e.urls, u)
			e.hosts = append(e.hosts, hostOf(u))
		}
	}
	e.known.Store(&knownEndpoints{order: order})
	return e
}

// reroute replaces the routing state. The caller must hold e.mu.
func (e *endpoints) reroute(known *knownEndpoints) {
	e.known.Store(known)
	e.unused.plan()
}

// current returns the current endpoint.
func (e *endpoints) current() int { return e.known.Load().current }

// leader returns the endpoint of a namespace's leader if known, or else the endpoint that serves it.
func (e *endpoints) leader(namespace string) int {
	if index, ok := e.known.Load().leaders[namespace]; ok {
		return index
	}
	return e.serving(namespace)
}

type endpointKey struct{}

// withEndpoint selects the endpoint for the requests of a context.
func withEndpoint(ctx context.Context, index int) context.Context {
	return context.WithValue(ctx, endpointKey{}, index)
}

// Do implements connect.HTTPClient. Unless the context selects an endpoint, it uses that of the default namespace.
func (e *endpoints) Do(req *http.Request) (*http.Response, error) {
	index, ok := req.Context().Value(endpointKey{}).(int)
	if ok {
		return e.send(index, req)
	}
	index = e.serving("")
	response, err := e.send(index, req)
	if errors.Is(err, context.DeadlineExceeded) { // such a call has no retries or hedging
		e.failOver(index)
	}
	return response, err
}

// An endpoint sends requests to one specific server.
type endpoint struct {
	all   *endpoints
	index int
}

// Do implements connect.HTTPClient.
func (e endpoint) Do(req *http.Request) (*http.Response, error) { return e.all.send(e.index, req) }

// send sends req to an endpoint, rewriting its URL, which is based on the first endpoint.
func (e *endpoints) send(index int, req *http.Request) (*http.Response, error) {
	if target := e.urls[index]; index != 0 {
		u := *req.URL
		u.Scheme, u.Host = target.Scheme, target.Host
		u.Path = strings.TrimRight(target.Path, "/") + strings.TrimPrefix(u.Path, strings.TrimRight(e.urls[0].Path, "/"))
		req = req.Clone(req.Context())
		req.URL, req.Host = &u, ""
	}
	if isBidiStream(req) && req.Body != nil {
		req = req.WithContext(req.Context()) // a copy
		req.Body = &wholeMessages{ReadCloser: req.Body}
	}
	response, err := e.client.Do(req)
	if !e.known.Load().goesTo(index) {
		e.unused.plan()
	}
	if err == nil {
		err = e.checkResponse(index, req, response)
	}
	wrong := configErrorOf(req.URL, err)
	switch {
	case errors.Is(err, errStreamsBlocked):
		e.support[index].markBlocked()
	case wrong != nil && wrong.final: // every endpoint would reject this request
	case err != nil && req.Context().Err() == nil:
		e.failOver(index)
		err = e.recordConfigError(index, wrong, err)
	case err == nil && response.StatusCode >= http.StatusBadGateway && response.StatusCode <= http.StatusGatewayTimeout:
		e.failOver(index)
	case err == nil && response.StatusCode == http.StatusOK && e.spreadDue.Load() && e.spreadDue.Swap(false):
		go e.spread()
	}
	if err != nil {
		return nil, err
	}
	return response, nil
}

// checkResponse returns an error and closes the body if the response is not a usable API response.
func (e *endpoints) checkResponse(index int, req *http.Request, response *http.Response) error {
	err := error(nil)
	if wrong := responseConfigError(req.URL, response); wrong != nil {
		err = wrong
	} else if e.misconfigured[index].Store(false); isBidiStream(req) && rejectsStreams(response) {
		err = errStreamsBlocked
	}
	if err != nil {
		_ = response.Body.Close()
	}
	return err
}

// recordConfigError returns wrong if it is set, and err otherwise. The error is final once all endpoints are
// misconfigured.
func (e *endpoints) recordConfigError(index int, wrong *configError, err error) error {
	e.misconfigured[index].Store(wrong != nil)
	if wrong == nil {
		return err
	}
	reported := *wrong
	reported.final = true
	for i := range e.misconfigured {
		reported.final = reported.final && e.misconfigured[i].Load()
	}
	return &reported
}

// noteFailure fails over if err shows that the endpoint is shutting down, disconnected or full.
func (e *endpoints) noteFailure(index int, err error) {
	var failed *Error
	if !errors.As(err, &failed) {
		return
	}
	if tooManyConnections(failed) {
		e.leaveFull(index, failed)
		return
	}
	stops := failed.Reason == flotillav1.Reason_REASON_SHUTTING_DOWN
	if stops || failed.Reason == flotillav1.Reason_REASON_UNSPECIFIED && connectionLost(failed) {
		e.failOver(index)
	}
}

// failOver fails over from an endpoint. If many calls fail together, only the first causes a switch.
func (e *endpoints) failOver(index int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.avoid(index)
	e.moveOn(index)
}

// moveOn routes requests away from an endpoint, and reports whether it was in use. The caller must hold e.mu.
func (e *endpoints) moveOn(index int) bool {
	e.avoidUntil[index] = time.Now().Add(avoidFor)
	known := *e.known.Load()
	if !known.goesTo(index) {
		return false
	}
	if known.current == index {
		known.current = e.next(&known, index)
	}
	known.leaders, known.detours = maps.Clone(known.leaders), maps.Clone(known.detours)
	failed := func(_ string, to int) bool { return to == index }
	maps.DeleteFunc(known.leaders, failed)
	maps.DeleteFunc(known.detours, failed)
	e.reroute(&known)
	return true
}

// next returns the endpoint that replaces a failed one. The caller must hold e.mu.
func (e *endpoints) next(known *knownEndpoints, failed int) int {
	for _, index := range known.order[:known.nearby] {
		if failedAt := e.avoidUntil[index].Add(-avoidFor); index != failed && time.Since(failedAt) > returnAfter {
			return index
		}
	}
	return known.after(failed, 1)
}

// after returns the endpoint that is n places after another in the failover order.
func (k *knownEndpoints) after(index, n int) int {
	return k.order[(slices.Index(k.order, index)+n)%len(k.order)]
}

// avoid ignores leader hints for an endpoint until avoidFor has passed and it responds again. The caller must hold e.mu.
func (e *endpoints) avoid(index int) {
	e.avoidUntil[index] = time.Now().Add(avoidFor)
	if len(e.urls) > 1 {
		e.support[index].streams.Store(false)
	}
}

// goesTo reports whether any requests are routed to an endpoint.
func (k *knownEndpoints) goesTo(index int) bool {
	if k.current == index {
		return true
	}
	for _, routes := range []map[string]int{k.leaders, k.detours} {
		for _, to := range routes {
			if to == index {
				return true
			}
		}
	}
	return false
}

// learn applies leader hints. It ignores unconfigured servers, which must never receive the credential.
func (e *endpoints) learn(reported []*flotillav1.NamespaceLeader) {
	var news map[string]int
	for _, leader := range reported {
		index := e.find(leader.GetApiUrl())
		if index < 0 || e.leader(leader.GetNamespace()) == index {
			continue
		}
		if news == nil {
			news = make(map[string]int)
		}
		news[leader.GetNamespace()] = index
	}
	if news == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(news, func(_ string, index int) bool {
		return !e.avoidUntil[index].IsZero() && (now.Before(e.avoidUntil[index]) || !e.responds(index))
	})
	if len(news) == 0 {
		return
	}
	known := *e.known.Load()
	known.leaders = withRoutes(known.leaders, news)
	e.reroute(&known)
}

// withRoutes returns a copy of old with more routes, and at most leadersMax in total.
func withRoutes(old, added map[string]int) map[string]int {
	routes := make(map[string]int, min(len(old)+len(added), leadersMax))
	maps.Copy(routes, old)
	for namespace, index := range added {
		if _, ok := routes[namespace]; !ok && len(routes) >= leadersMax {
			for other := range routes { // evict any entry, because it can be learned again
				delete(routes, other)
				break
			}
		}
		routes[namespace] = index
	}
	return routes
}

// find returns the index of the endpoint with a base URL, or -1.
func (e *endpoints) find(address string) int {
	u, err := url.Parse(address)
	if err != nil {
		return -1
	}
	return slices.Index(e.hosts, hostOf(u))
}

// hostOf normalizes a URL, so that "https://N1" and "https://n1:443/" are equal.
func hostOf(u *url.URL) string {
	port := u.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	return u.Scheme + "://" + net.JoinHostPort(strings.ToLower(u.Hostname()), port)
}
