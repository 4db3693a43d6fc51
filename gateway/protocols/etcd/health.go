package etcd

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/version"
)

// Load balancers and probes have no credential, so these endpoints are public and reveal nothing about
// tenants.

// serveVersion returns the emulated etcd version, which installers and clients use to detect features.
func serveVersion(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, version.Versions{Server: version.Version, Cluster: storageVersion, Storage: storageVersion})
}

// A check is an etcd health check under /livez or /readyz.
type check struct {
	name string
	run  func() error
}

var errStopping = errors.New("the server is stopping")

// ready returns nil while the node serves.
func (s *Server) ready() error {
	select {
	case <-s.stopping:
		return errStopping
	default:
		return s.cfg.Ready()
	}
}

func (s *Server) handleHealth(mux *http.ServeMux) {
	mux.HandleFunc("GET /health", s.serveHealth)
	well := func() error { return nil }
	for path, checks := range map[string][]check{
		"/livez":  {{"serializable_read", well}},
		"/readyz": {{"data_corruption", well}, {"serializable_read", well}, {"linearizable_read", s.ready}, {"non_learner", well}},
	} {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			excluded := r.URL.Query()["exclude"]
			serveChecks(w, r, slices.DeleteFunc(slices.Clone(checks), func(c check) bool { return slices.Contains(excluded, c.name) }))
		})
		for _, c := range checks {
			mux.HandleFunc("GET "+path+"/"+c.name, func(w http.ResponseWriter, r *http.Request) { serveChecks(w, r, []check{c}) })
		}
	}
}

func serveChecks(w http.ResponseWriter, r *http.Request, checks []check) {
	var report strings.Builder
	failed := false
	for _, c := range checks {
		if err := c.run(); err != nil {
			failed = true
			fmt.Fprintf(&report, "[-]%s failed: %v\n", c.name, err)
			continue
		}
		fmt.Fprintf(&report, "[+]%s ok\n", c.name)
	}
	if failed {
		http.Error(w, report.String(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if r.URL.Query().Has("verbose") {
		fmt.Fprint(w, report.String())
	}
	fmt.Fprintln(w, "ok")
}

// serveHealth serves the widely used predecessor of /livez and /readyz. Low disk space is an alarm.
func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) {
	health := struct {
		Health string `json:"health"`
		Reason string `json:"reason"`
	}{Health: "true"}
	query := r.URL.Query()
	switch noSpace := pb.AlarmType_NOSPACE.String(); {
	case s.node.ReadOnly() && !slices.Contains(query["exclude"], noSpace):
		health.Health, health.Reason = "false", "ALARM "+noSpace
	case query.Get("serializable") != "true" && s.ready() != nil:
		health.Health, health.Reason = "false", "RAFT NO LEADER"
	}
	code := http.StatusOK
	if health.Health != "true" {
		code = http.StatusServiceUnavailable
	}
	writeJSON(w, code, health)
}

// writeJSON omits the final newline, as etcd does: some probes compare the body.
func writeJSON(w http.ResponseWriter, code int, what any) {
	text, _ := json.Marshal(what) // cannot fail, because it contains only strings
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(text)
}
