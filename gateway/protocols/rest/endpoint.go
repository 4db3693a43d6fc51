package rest

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// The prefixes of the paths of endpoints.
const (
	// Base is for the namespace "default".
	Base = "/v1/"
	// NamespaceBase is for any namespace.
	NamespaceBase = "/v1/ns/{namespace}/"
)

// An Endpoint is a path and the operations on it.
type Endpoint struct {
	// Path follows Base or NamespaceBase. A part in braces stands for one segment.
	Path string
	// Params describe the parts in braces.
	Params []Param
	// OfTenant means that the endpoint is about the whole tenant, so it does not exist below NamespaceBase.
	OfTenant bool
	// Operations are tried in this order.
	Operations []Operation

	// greedy lets the last part of Path take the rest of a path, with its slashes.
	greedy bool
	// emptyNamespace lets /v1/ns// stand for the default namespace, as released versions do.
	emptyNamespace bool
	// metric names the endpoint in metrics and in the access log. The default is Path.
	metric string
	// hint is added to a method error.
	hint string
}

// An Operation is one method on an endpoint. GET operations also accept HEAD.
type Operation struct {
	// Name is used by generated clients. It must be unique among operations and RPCs.
	Name   string
	Method string
	Doc    string
	// Query lists the accepted parameters. Others are rejected.
	Query []Param
	// Headers are the headers of the request that it reads.
	Headers []Param
	// Body describes the request's body, which is taken as bytes. It is empty if there is none.
	Body string
	// Answers lists successful responses.
	Answers []Answer
	// Stream means that the operation sends server-sent events until the client disconnects.
	Stream bool

	serve func(*Handler, http.ResponseWriter, *http.Request, target) error
	// when reports whether a request is for this operation. If it is nil, the method decides alone.
	when func(*http.Request, target) (bool, error)
	// waits gives a request the time to wait for a message or a lock.
	waits bool
}

// A Param is a part of a path, a parameter of a query, or a header.
type Param struct {
	Name     string
	Kind     Kind
	Doc      string
	Required bool
	// Values are all that it may be, if they are few.
	Values []string
}

// Kind is the type of a Param.
type Kind int

// The kinds.
const (
	Text Kind = iota
	Bool
	// Count is a number that is not negative.
	Count
	// Integer is a signed number of 64 bits.
	Integer
	// Span is a time such as 30s, 5m or 7d.
	Span
)

// An Answer describes a successful response.
type Answer struct {
	Status  int
	Doc     string
	Headers []Param
	// JSON is a value of the type that the body encodes. The tag `doc` describes each field.
	JSON any
	// ContentType is that of a body that is not JSON.
	ContentType string
	// Events are values of the types that server-sent events encode, by the event's name.
	Events map[string]any
}

// Endpoints returns the table that requests are routed by. Callers must not change it.
func Endpoints() []Endpoint { return endpoints }

// A target is the resource that a request names.
type target struct {
	namespace string
	// key is nil for the list of keys.
	key []byte
	// name is that of a queue, lock, configuration document, schedule or rate limit bucket.
	name string
	// id is a receipt, a message's ID, a job's handle or a fencing token.
	id string

	query  *params
	limits tenancy.Limits
}

// A match is a routing result.
type match struct {
	target
	// endpoint is nil for an unknown path.
	endpoint *Endpoint
	// operation is nil if err is set.
	operation *Operation
	// err is reported only to authenticated callers.
	err error
}

// matchOf finds the operation that a request asks for.
func matchOf(r *http.Request) (m match) {
	if m.endpoint, m.target = endpointOf(r.URL.EscapedPath()); m.endpoint == nil {
		m.err = apierr.ErrNoSuchPath
		return m
	}
	if m.err = m.unescape(m.endpoint); m.err == nil {
		m.operation, m.err = m.endpoint.operationOf(r, m.target)
	}
	return m
}

// Route returns a path's template, such as "/v1/ns/{namespace}/locks/{lock}", or "" for an unknown path.
func Route(escapedPath string) string {
	switch e, _ := endpointOf(escapedPath); {
	case e == nil:
		return ""
	case strings.HasPrefix(escapedPath, Base+"ns/"):
		return NamespaceBase + e.Path
	default:
		return Base + e.Path
	}
}

// splitNamespace returns the namespace of a path and what follows it. named is false for a path below Base.
func splitNamespace(escapedPath string) (namespace, rest string, named bool) {
	if rest, named = strings.CutPrefix(strings.TrimPrefix(escapedPath, Base), "ns/"); named {
		namespace, rest, _ = strings.Cut(rest, "/")
	}
	return namespace, rest, named
}

// endpointOf returns the first endpoint that fits a path, or nil. The target is still percent-encoded.
func endpointOf(escapedPath string) (*Endpoint, target) {
	namespace, rest, named := splitNamespace(escapedPath)
	for i := range endpoints {
		e := &endpoints[i]
		if named && (e.OfTenant || namespace == "" && !e.emptyNamespace) {
			continue
		}
		if t, ok := e.parse(rest); ok {
			t.namespace = namespace
			return e, t
		}
	}
	return nil, target{}
}

// parse compares a path with the endpoint's. A slash may follow a fixed last segment. Only the last part in braces must not
// be empty: for the others the handler names the missing field.
func (e *Endpoint) parse(path string) (t target, ok bool) {
	for pattern := e.Path; ; {
		var wanted, segment string
		var wantsMore, hasMore bool
		if wanted, pattern, wantsMore = strings.Cut(pattern, "/"); !wantsMore && e.greedy {
			segment = path
		} else {
			segment, path, hasMore = strings.Cut(path, "/")
		}
		switch wanted {
		case "{key}":
			t.key = []byte(segment)
		case "{queue}", "{lock}", "{document}", "{schedule}", "{bucket}":
			t.name = segment
		case "{receipt}", "{token}", "{job}":
			t.id = segment
		default:
			if segment != wanted {
				return target{}, false
			}
			hasMore = hasMore && (wantsMore || path != "")
		}
		if !wantsMore || !hasMore {
			return t, wantsMore == hasMore && segment != ""
		}
	}
}

// unescape decodes the key or the name. Namespaces and ids have no characters that need escaping.
func (t *target) unescape(e *Endpoint) (err error) {
	if t.key != nil {
		key, err := url.PathUnescape(string(t.key))
		if err != nil {
			return &mvcc.InvalidError{Field: "key", Message: "is not correctly percent-encoded"}
		}
		t.key = []byte(key)
	}
	if t.name, err = url.PathUnescape(t.name); err != nil || !utf8.ValidString(t.name) {
		return &mvcc.InvalidError{Field: e.Params[0].Name, Message: "must be UTF-8"}
	}
	return nil
}

// operationOf returns the first operation that takes a request.
func (e *Endpoint) operationOf(r *http.Request, t target) (*Operation, error) {
	allowed := make([]string, 0, 8)
	for i := range e.Operations {
		op := &e.Operations[i]
		if op.when != nil {
			if ok, err := op.when(r, t); err != nil {
				return nil, err
			} else if !ok {
				continue
			}
		}
		if allowed = append(allowed, op.Method); op.Method == http.MethodGet {
			allowed = append(allowed, http.MethodHead)
		}
		if slices.Contains(allowed, r.Method) {
			return op, nil
		}
	}
	return nil, &apierr.MethodError{Allow: strings.Join(allowed, ", "), Hint: e.hint}
}

// isNumbered reports whether a path names a message by its number. A receipt has hyphens.
func isNumbered(_ *http.Request, t target) (bool, error) {
	_, err := strconv.ParseUint(t.id, 10, 64)
	return err == nil, nil
}

// asksToAdd reports whether a request adds to a key. Without the parameter, POST is not a method of keys.
func asksToAdd(r *http.Request, _ target) (bool, error) {
	return r.Method == http.MethodPost && r.URL.Query().Has("add"), nil
}

// watching reports whether the request is for a stream of events.
func (m *match) watching() bool { return m.operation != nil && m.operation.Stream }

// procedure names a request in metrics, as RPCs are named. Watches have a name of their own, because they last as long as their callers like.
func (m *match) procedure(r *http.Request) string {
	switch {
	case m.watching():
		return "watch " + Base + "kv"
	case m.operation != nil:
		return r.Method + " " + Base + cmp.Or(m.endpoint.metric, m.endpoint.Path)
	}
	_, rest, _ := splitNamespace(r.URL.EscapedPath())
	area, _, _ := strings.Cut(rest, "/")
	if !slices.ContainsFunc(endpoints, func(e Endpoint) bool { return strings.HasPrefix(e.Path+"/", area+"/") }) {
		area = "kv" // callers must not choose the labels of metrics
	}
	return "other " + Base + area
}
