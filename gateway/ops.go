package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/http/pprof"
	"slices"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/protocols/connectapi"
	"github.com/flotillakv/flotilla/gateway/protocols/rest"
	"github.com/flotillakv/flotilla/gateway/services/console"
	"github.com/flotillakv/flotilla/gateway/services/sso"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// Health provides the node's state to the operator port.
type Health interface {
	// Ready returns nil if the node is ready, and otherwise the reason.
	Ready() error
	// Status returns a value that is served as JSON.
	Status() any
	// CutOff returns an error if the node has lost contact with all shards. That fails /readyz?exclude=quorum, because the node then
	// has no other shards to serve.
	CutOff() error
	// Inspect profiles the node for profileSeconds, and returns its diagnostic files by name. Only local callers can use it.
	Inspect(ctx context.Context, profileSeconds uint32) map[string][]byte
}

// DiskError means that a node is not ready, but still serves the requests that its disk allows. /readyz?exclude=disk
// ignores it, because clients must reach a node even if all disks are full or the only node is damaged.
type DiskError string

func (e DiskError) Error() string { return string(e) }

// QuorumError means that a node has caught up, and is now unready because some shard has no leader.
// /readyz?exclude=quorum ignores it, because the node still serves the other shards. It also covers a wait for other nodes to be
// upgraded, which must not block their rollout.
type QuorumError struct {
	// Cause names the shard or the upgrade.
	Cause error
	// Otherwise is the node's readiness apart from that.
	Otherwise error
}

func (e *QuorumError) Error() string { return e.Cause.Error() }

// Unwrap returns the cause.
func (e *QuorumError) Unwrap() error { return e.Cause }

// ErrReadOnly means that the node serves everything except writes.
var ErrReadOnly error = DiskError("read-only: the disk is nearly full")

// OpsHandler serves the operator port: /healthz (liveness), /readyz (readiness), /status, /metrics, /debug/pprof,
// /console, and gRPC health checks and reflection. These are unauthenticated, so bind the port to loopback or a
// private network. admin serves the operator API, which does authenticate. The proxies are trusted to report the
// client's address.
func OpsHandler(health Health, metrics prometheus.Gatherer, admin http.Handler, proxies intercept.Proxies) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { writeText(w, http.StatusOK, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		excluded := r.URL.Query()["exclude"]
		err := health.Ready()
		if quorum, ok := errors.AsType[*QuorumError](err); ok && slices.Contains(excluded, "quorum") {
			err = quorum.Otherwise
		}
		if errors.As(err, new(DiskError)) && slices.Contains(excluded, "disk") {
			err = nil
		}
		if err == nil && slices.Contains(excluded, "quorum") {
			err = health.CutOff()
		}
		if err != nil {
			writeText(w, http.StatusServiceUnavailable, err.Error())
			return
		}
		writeText(w, http.StatusOK, "ready")
	})
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(health.Status())
	})
	mux.Handle("GET /status/cluster", intercept.NotStored(admin))
	mux.Handle("GET /metrics", checkTextQuery(promhttp.HandlerFor(metrics, promhttp.HandlerOpts{})))
	mux.Handle("GET /debug/inspect", fromHere(func(w http.ResponseWriter, r *http.Request) {
		seconds, _ := strconv.ParseUint(r.URL.Query().Get("seconds"), 10, 32) // defaults to 0
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(health.Inspect(r.Context(), uint32(seconds)))
	}))
	mux.Handle("GET /debug/pprof/", fromHere(pprof.Index))
	mux.Handle("GET /debug/pprof/cmdline", fromHere(pprof.Cmdline))
	mux.Handle("GET /debug/pprof/profile", fromHere(pprof.Profile))
	mux.Handle("GET /debug/pprof/symbol", fromHere(pprof.Symbol))
	mux.Handle("GET /debug/pprof/trace", fromHere(pprof.Trace))
	for _, service := range append(connectapi.Services("flotilla.admin.v1"), flotillav1connect.SSOServiceName) {
		mux.Handle("/"+service+"/", intercept.NotStored(connectapi.CheckQuery(admin)))
	}
	mux.Handle(sso.Path, admin)
	console.Mount(mux, console.Operators)
	services := connectapi.Services("flotilla.admin.v1", "flotilla.v1")
	mux.Handle(connectapi.HealthHandler(health.Ready, services))
	connectapi.MountReflection(mux, services)
	return proxies.Handler(mux)
}

func writeText(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(text + "\n")) //nolint:gosec // browsers do not render plain text as HTML
}

// fromHere serves only loopback clients, because the port is unauthenticated and profiles are sensitive. An
// address reported by a proxy has no port, so it never counts as local.
func fromHere(serve http.HandlerFunc) http.Handler {
	checked := checkTextQuery(serve, "seconds", "debug", "gc")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		if ip := net.ParseIP(host); ip == nil || !ip.IsLoopback() {
			http.Error(w, "profiles are available only from localhost: use a tunnel, such as ssh -L", http.StatusForbidden)
			return
		}
		checked.ServeHTTP(w, r)
	})
}

// checkTextQuery rejects a malformed query or numeric parameter, which next would silently ignore.
func checkTextQuery(next http.Handler, numbers ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query, err := rest.QueryOf(r)
		if err != nil {
			writeText(w, http.StatusBadRequest, err.Error())
			return
		}
		for name, values := range query {
			if _, err := strconv.ParseFloat(values[0], 64); err != nil && slices.Contains(numbers, name) {
				writeText(w, http.StatusBadRequest, name+" must be a number")
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
