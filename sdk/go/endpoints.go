package flotilla

import (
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
	// leadersMax limits the size of the leader cache.
	leadersMax = 1024
	// avoidFor is how long leader hints for a failed endpoint are ignored. Its peers may reach it when we cannot.
	avoidFor = 5 * time.Second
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

	mu           sync.Mutex  // serializes updates to known
	avoidUntil   []time.Time // per endpoint: ignore leader hints until this time
	lastFailover time.Time   // the last failover from a suspected partition
}

// knownEndpoints is a snapshot of the routing state.
type knownEndpoints struct {
	current int
	leaders map[string]int // endpoint index by namespace
}

func newEndpoints(client connect.HTTPClient, addresses []string) *endpoints {
	e := &endpoints{
		client: client, avoidUntil: make([]time.Time, len(addresses)),
		failingSince:  make([]atomic.Pointer[time.Time], len(addresses)),
		misconfigured: make([]atomic.Bool, len(addresses)), support: make([]streamSupport, len(addresses)),
	}
	for _, address := range addresses {
		if u, err := url.Parse(address); err == nil { // it was validated
			e.urls = append(e.urls, u)
			e.hosts = append(e.hosts, hostOf(u))
		}
	}
	e.known.Store(&knownEndpoints{})
	return e
}

// current returns the current endpoint.
func (e *endpoints) current() int { return e.known.Load().current }

// leader returns the endpoint of a namespace's leader if known, or else the current endpoint.
func (e *endpoints) leader(namespace string) int {
	known := e.known.Load()
	if index, ok := known.leaders[namespace]; ok {
		return index
	}
	return known.current
}

// Do implements connect.HTTPClient using the current endpoint.
func (e *endpoints) Do(req *http.Request) (*http.Response, error) { return e.send(e.current(), req) }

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

// noteFailure fails over if err shows that the endpoint is shutting down or disconnected.
func (e *endpoints) noteFailure(index int, err error) {
	var failed *Error
	if !errors.As(err, &failed) {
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
		known.current = (index + 1) % len(e.urls)
	}
	known.leaders = maps.Clone(known.leaders)
	maps.DeleteFunc(known.leaders, func(_ string, leader int) bool { return leader == index })
	e.known.Store(&known)
	return true
}

// goesTo reports whether any requests are routed to an endpoint.
func (k *knownEndpoints) goesTo(index int) bool {
	if k.current == index {
		return true
	}
	for _, leader := range k.leaders {
		if leader == index {
			return true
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
	maps.DeleteFunc(news, func(_ string, index int) bool { return now.Before(e.avoidUntil[index]) })
	if len(news) == 0 {
		return
	}
	known := *e.known.Load()
	leaders := make(map[string]int, min(len(known.leaders)+len(news), leadersMax))
	maps.Copy(leaders, known.leaders)
	for namespace, index := range news {
		if _, ok := leaders[namespace]; !ok && len(leaders) >= leadersMax {
			for other := range leaders { // evict any entry; hints are repeated
				delete(leaders, other)
				break
			}
		}
		leaders[namespace] = index
	}
	known.leaders = leaders
	e.known.Store(&known)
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
