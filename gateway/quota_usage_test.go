package gateway_test

import (
	"fmt"
	"slices"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/gateway"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// quotaUsage calls GetQuotaUsage with the given API key, and returns the entries by limit name. Each entry is formatted as
// "<namespace>/<queue> <used> of <max> <warning>".
func (s *served) quotaUsage(key string) map[string][]string {
	s.t.Helper()
	client := flotillav1connect.NewQuotaServiceClient(http2(), s.url, connect.WithInterceptors(bearer(key)))
	response, err := client.GetQuotaUsage(s.t.Context(), &flotillav1.GetQuotaUsageRequest{})
	require.NoError(s.t, err)
	require.Equal(s.t, key != s.key, response.GetIncomplete(), "only the first key may see everything")
	byLimit := map[string][]string{}
	for _, q := range response.GetQuotas() {
		text := fmt.Sprintf("%s/%s %g of %d %t", q.GetNamespace(), q.GetQueue(), q.GetUsed(), q.GetMax(), q.GetWarning())
		byLimit[q.GetLimit()] = append(byLimit[q.GetLimit()], text)
	}
	return byLimit
}

func TestQuotaWarningStartsAt80PercentUsage(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.limit(&flotillav1.Limits{KeysMax: 5, StoredBytesMax: 1000, LeasesMax: 7, NamespacesMax: 3, WatchesMax: 2, WatchStreamsMax: 4, ConnectionsMax: 50})
	require.Equal(t, []string{"/ 1 of 50 false"}, s.quotaUsage(s.key)["connections_max"])
	s.makeNamespaces(2)
	s.put("a", "bc")
	require.Equal(t, []string{"default/ 3 of 1000 false"}, s.quotaUsage(s.key)["stored_bytes_max"])
	s.holders().join("lock") // a held lock counts as two keys
	require.Equal(t, []string{"default/ 3 of 5 false"}, s.quotaUsage(s.key)["keys_max"])
	s.put("b", "")
	w := s.watch(s.key)
	for id := range int64(2) {
		w.create(&flotillav1.WatchCreate{WatchId: id + 1, Target: &flotillav1.WatchCreate_Key{Key: []byte("a")}})
		w.next()
	}
	got := s.quotaUsage(s.key)
	for limit, want := range map[string]string{
		"keys_max": "default/ 4 of 5 true", "leases_max": "default/ 1 of 7 false", "namespaces_max": "/ 3 of 3 true",
		"watches_max": "/ 2 of 2 true", "watch_streams_max": "/ 1 of 4 false",
	} {
		require.Equal(t, []string{want}, got[limit], limit)
	}
}

func TestQuotaUsageListsTheFullestQueuesThatTheCallerMaySee(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.makeQueues("default", 12)
	_, err := s.queues().SetQueue(t.Context(), &flotillav1.SetQueueRequest{Queue: "q0007", Settings: &flotillav1.QueueSettings{MessagesMax: 2}})
	require.NoError(t, err)
	require.Equal(t, []string{"default/q0007 1 of 2 false"}, s.quotaUsage(s.key)["messages_max"])
	s.limit(&flotillav1.Limits{MessagesMax: 1})
	require.Len(t, s.quotaUsage(s.key)["messages_max"], 10)
	adminOnly := s.newKey(&flotillav1.Permission{Actions: []flotillav1.Action{flotillav1.Action_ACTION_ADMIN}})
	require.Empty(t, s.quotaUsage(adminOnly)["messages_max"])
	keysOnly := s.newKey(&flotillav1.Permission{Actions: []flotillav1.Action{flotillav1.Action_ACTION_ADMIN, flotillav1.Action_ACTION_READ}})
	require.Empty(t, s.quotaUsage(keysOnly)["messages_max"])
}

func TestEveryQuotaHasAGauge(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	limits := &flotillav1.Limits{}
	fields := limits.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		limits.ProtoReflect().Set(fields.Get(i), protoreflect.ValueOfUint64(uint64(100_000+i)))
	}
	s.limit(limits)
	s.makeQueues("default", 1)
	withoutUsage := []string{
		"key_bytes_max", "value_bytes_max", "request_bytes_max", "txn_operations_max", "batch_operations_max", "range_keys_max",
		"requests_burst", "bytes_burst", "history_seconds",
	}
	got := s.scrape("")
	for i := range fields.Len() {
		name := fields.Get(i).TextName()
		label := `limit="` + name + `"`
		require.InDelta(t, 100_000+i, got.value(t, "tenant_quota_max", label), 0, name)
		if !slices.Contains(withoutUsage, name) {
			got.value(t, "tenant_quota_used", label)
			require.Zero(t, got.value(t, "tenant_quota_rejections", label), name)
		}
	}
	require.InDelta(t, 1, got.value(t, "tenant_quota_used", `limit="messages_max"`), 0)
}
