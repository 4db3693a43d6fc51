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
	// shunFor is how long leader hints for a failed endpoint are ignored. Its peers may reach it when we cannot.
	shunFor = 5 * time.Second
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
	// doubted records when each endpoint started failing, or nil after a success.
	doubted []atomic.Pointer[time.Time]
	// mistaken records whether each endpoint's last request failed with a configError.
	mistaken []atomic.Bool
	support  []streamSupport // per endpoint
	health   *health

	mu        sync.Mutex  // serializes updates to known
	shun      []time.Time // per endpoint: ignore leader hints until this time
	doubtLeft time.Time   // the last failover from a suspected partition
}

// knownEndpoints is a snapshot of the routing state.
type knownEndpoints struct {
	present int
	leaders map[string]int // endpoint index by namespace
}

func newEndpoints(client connect.HTTPClient, addresses []string) *endpoints {
	e := &endpoints{
		client: client, shun: make([]time.Time, len(addresses)),
		doubted:  make([]atomic.Pointer[time.Time], len(addresses)),
		mistaken: make([]atomic.Bool, len(addresses)), support: make([]streamSupport, len(addresses)),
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

// present returns the current endpoint.
func (e *endpoints) present() int { return e.known.Load().present }

// leader returns the endpoint of a namespace's leader if known, or else the current endpoint.
func (e *endpoints) leader(namespace string) int {
	known := e.known.Load()
	if place, ok := known.leaders[namespace]; ok {
		return place
	}
	return known.present
}

// Do implements connect.HTTPClient using the current endpoint.
func (e *endpoints) Do(req *http.Request) (*http.Response, error) { return e.ask(e.present(), req) }

// An endpoint sends requests to one specific server.
type endpoint struct {
	all   *endpoints
	place int
}

// Do implements connect.HTTPClient.
func (e endpoint) Do(req *http.Request) (*http.Response, error) { return e.all.ask(e.place, req) }

// ask sends req to an endpoint, rewriting its URL, which is based on the first endpoint.
func (e *endpoints) ask(place int, req *http.Request) (*http.Response, error) {
	if target := e.urls[place]; place != 0 {
		u := *req.URL
		u.Scheme, u.Host = target.Scheme, target.Host
		u.Path = strings.TrimRight(target.Path, "/") + strings.TrimPrefix(u.Path, strings.TrimRight(e.urls[0].Path, "/"))
		req = req.Clone(req.Context())
		req.URL, req.Host = &u, ""
	}
	if streamsBothWays(req) && req.Body != nil {
		req = req.WithContext(req.Context()) // a copy
		req.Body = &wholeMessages{ReadCloser: req.Body}
	}
	response, err := e.client.Do(req)
	if err == nil {
		err = e.judge(place, req, response)
	}
	wrong := mistakeOf(req.URL, err)
	switch {
	case errors.Is(err, errHeldBack):
		e.support[place].holdsBack()
	case wrong != nil && wrong.final: // every endpoint would reject this request
	case err != nil && req.Context().Err() == nil:
		e.leave(place)
		err = e.noteMistake(place, wrong, err)
	case err == nil && response.StatusCode >= http.StatusBadGateway && response.StatusCode <= http.StatusGatewayTimeout:
		e.leave(place)
	}
	if err != nil {
		return nil, err
	}
	return response, nil
}

// judge returns an error and closes the body if the response is not a usable API response.
func (e *endpoints) judge(place int, req *http.Request, response *http.Response) error {
	err := error(nil)
	if wrong := answerMistake(req.URL, response); wrong != nil {
		err = wrong
	} else if e.mistaken[place].Store(false); streamsBothWays(req) && refusesStreams(response) {
		err = errHeldBack
	}
	if err != nil {
		_ = response.Body.Close()
	}
	return err
}

// noteMistake returns wrong if it is set, and err otherwise. The error is final once all endpoints are
// misconfigured.
func (e *endpoints) noteMistake(place int, wrong *mistake, err error) error {
	e.mistaken[place].Store(wrong != nil)
	if wrong == nil {
		return err
	}
	told := *wrong
	told.final = true
	for i := range e.mistaken {
		told.final = told.final && e.mistaken[i].Load()
	}
	return &told
}

// noteFailure fails over if err shows that the endpoint is shutting down or disconnected.
func (e *endpoints) noteFailure(place int, err error) {
	var failed *Error
	if !errors.As(err, &failed) {
		return
	}
	stops := failed.Reason == flotillav1.Reason_REASON_SHUTTING_DOWN
	if stops || failed.Reason == flotillav1.Reason_REASON_UNSPECIFIED && connectionLost(failed) {
		e.leave(place)
	}
}

// leave fails over from an endpoint. If many calls fail together, only the first causes a switch.
func (e *endpoints) leave(place int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.moveOn(place)
}

// moveOn routes requests away from an endpoint, and reports whether it was in use. The caller must hold e.mu.
func (e *endpoints) moveOn(place int) bool {
	e.shun[place] = time.Now().Add(shunFor)
	known := *e.known.Load()
	if !known.goesTo(place) {
		return false
	}
	if known.present == place {
		known.present = (place + 1) % len(e.urls)
	}
	known.leaders = maps.Clone(known.leaders)
	maps.DeleteFunc(known.leaders, func(_ string, leader int) bool { return leader == place })
	e.known.Store(&known)
	return true
}

// goesTo reports whether any requests are routed to an endpoint.
func (k *knownEndpoints) goesTo(place int) bool {
	if k.present == place {
		return true
	}
	for _, leader := range k.leaders {
		if leader == place {
			return true
		}
	}
	return false
}

// learn applies leader hints. It ignores unconfigured servers, which must never receive the credential.
func (e *endpoints) learn(told []*flotillav1.NamespaceLeader) {
	var news map[string]int
	for _, leader := range told {
		place := e.find(leader.GetApiUrl())
		if place < 0 || e.leader(leader.GetNamespace()) == place {
			continue
		}
		if news == nil {
			news = make(map[string]int)
		}
		news[leader.GetNamespace()] = place
	}
	if news == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(news, func(_ string, place int) bool { return now.Before(e.shun[place]) })
	if len(news) == 0 {
		return
	}
	known := *e.known.Load()
	leaders := make(map[string]int, min(len(known.leaders)+len(news), leadersMax))
	maps.Copy(leaders, known.leaders)
	for namespace, place := range news {
		if _, ok := leaders[namespace]; !ok && len(leaders) >= leadersMax {
			for other := range leaders { // evict any entry; hints are repeated
				delete(leaders, other)
				break
			}
		}
		leaders[namespace] = place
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
