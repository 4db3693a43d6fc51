package etcd

import (
	"context"
	"net/http"
	"strconv"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/shards"
)

// metricsPath is also the procedure label of its requests.
const metricsPath = "/metrics"

// gauge is a metric with the same name as in etcd.
type gauge struct {
	name, help string
	value      float64
	label      string // the label's name and value, if any
	labelled   string
}

// serveMetrics serves metrics for the caller's namespace only. Node metrics are reserved for operators.
func (s *Server) serveMetrics(w http.ResponseWriter, r *http.Request) {
	ctx := r.Context()
	if credential := r.Header.Get("Authorization"); credential != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameSwagger, credential)
	}
	ctx, _ = incoming(ctx, metricsPath)
	registry := prometheus.NewRegistry()
	ofProcess := false
	_, err := s.unary(ctx, nil, &grpc.UnaryServerInfo{FullMethod: metricsPath}, func(ctx context.Context, _ any) (any, error) {
		ofProcess = s.cfg.Anonymous != nil && callerFrom(ctx).principal.Tenant == s.cfg.Anonymous.Tenant
		list, err := s.gauges(ctx)
		for _, f := range list {
			registry.MustRegister(f.collector())
		}
		return nil, err
	})
	if err != nil {
		code := status.Code(err)
		if err == rpctypes.ErrGRPCUserEmpty { //nolint:errorlint // never wrapped
			code = codes.Unauthenticated
		}
		if code == codes.Unauthenticated {
			w.Header().Set("WWW-Authenticate", "Bearer")
		}
		http.Error(w, rpctypes.ErrorDesc(err), runtime.HTTPStatusFromCode(code))
		return
	}
	if ofProcess { // the process serves this tenant; `etcdctl check datascale` reads its memory use
		registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	}
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

func (f *gauge) collector() prometheus.Collector {
	opts := prometheus.GaugeOpts{Name: f.name, Help: f.help}
	if f.label != "" {
		opts.ConstLabels = prometheus.Labels{f.label: f.labelled}
	}
	return prometheus.NewGaugeFunc(opts, func() float64 { return f.value })
}

func (s *Server) gauges(ctx context.Context) ([]gauge, error) {
	c := callerFrom(ctx)
	state, leader, err := s.exec.StateAndLeader(ctx, c.namespace, shards.Serializable)
	if err != nil {
		return nil, err
	}
	st := s.statusOf(c, state, leader)
	bit := func(on bool) float64 {
		if on {
			return 1
		}
		return 0
	}
	member := strconv.FormatUint(s.identity.member, 16)
	return []gauge{
		{name: "etcd_server_has_leader", help: "Whether the namespace has a leader.", value: bit(st.GetLeader() != 0)},
		{name: "etcd_server_is_leader", help: "Whether this member is the namespace's leader.", value: bit(st.GetLeader() == s.identity.member)},
		{name: "etcd_server_id", help: "The ID of this member.", value: 1, label: "server_id", labelled: member},
		{name: "etcd_server_version", help: "The supported etcd API version.", value: 1, label: "server_version", labelled: st.GetVersion()},
		{name: "etcd_cluster_version", help: "The supported etcd API version.", value: 1, label: "cluster_version", labelled: storageVersion},
		{name: "etcd_server_quota_backend_bytes", help: "Bytes that the namespace may store.", value: float64(st.GetDbSizeQuota())},
		{name: "etcd_mvcc_db_total_size_in_bytes", help: "Bytes that the namespace stores.", value: float64(st.GetDbSize())},
		{name: "etcd_mvcc_db_total_size_in_use_in_bytes", help: "Size of the namespace's keys and their latest values, in bytes.", value: float64(st.GetDbSizeInUse())},
		{name: "etcd_debugging_mvcc_keys_total", help: "Number of keys in the namespace.", value: float64(state.Keys)},
		{name: "etcd_debugging_mvcc_current_revision", help: "The namespace's current revision.", value: float64(state.Revision)},
		{name: "etcd_debugging_mvcc_compact_revision", help: "The namespace's oldest readable revision.", value: float64(compactRevision(state))},
		{name: "etcd_debugging_server_alarms", help: "Whether writes are rejected for lack of space.", value: bit(len(s.alarms(c, state)) > 0), label: "alarm_type", labelled: pb.AlarmType_NOSPACE.String()},
	}, nil
}
