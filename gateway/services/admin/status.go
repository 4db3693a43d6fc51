package admin

import (
	"context"
	"net/http"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/flotillakv/flotilla/placement/catalog"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

const (
	// affectedMax limits the namespaces that a problem names, and affectedTimeout the search for them.
	affectedMax     = 5
	affectedTimeout = 500 * time.Millisecond
)

// statusHandler serves the cluster status.
//
// Without a quorum, a node may be unable to verify a credential. Authentication makes no exception for that. Instead, the status
// is also served without a credential, like /status and /metrics, and then names no tenant.
type statusHandler struct {
	catalog *catalog.Catalog
	status  func(context.Context) (*adminv1.GetStatusResponse, error)
}

// GetStatus implements StatusService.
func (h statusHandler) GetStatus(ctx context.Context, _ *adminv1.GetStatusRequest) (*adminv1.GetStatusResponse, error) {
	status, err := h.status(ctx)
	if err != nil || !slices.ContainsFunc(status.GetProblems(), func(p *adminv1.StatusProblem) bool { return len(p.GetShards()) > 0 }) {
		return status, err
	}
	ctx, cancel := context.WithTimeout(ctx, affectedTimeout)
	defer cancel()
	byShard, complete := h.catalog.SampleNames(ctx, affectedMax+1)
	for _, p := range status.GetProblems() {
		if len(p.GetShards()) == 0 {
			continue
		}
		var names []string
		for _, shard := range p.GetShards() {
			names = append(names, byShard[shard]...)
		}
		slices.Sort(names)
		p.Namespaces, p.MoreNamespaces = names[:min(len(names), affectedMax)], len(names) > affectedMax || !complete
	}
	return status, nil
}

// ServeHTTP serves the status without authentication.
func (h statusHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, err := h.status(r.Context())
	var body []byte
	if err == nil {
		for _, p := range status.GetProblems() {
			p.Namespaces, p.MoreNamespaces = nil, false
		}
		body, err = protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(status)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(body) // the caller may be gone
}
