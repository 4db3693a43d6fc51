package sso

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

func (a *account) entries(t *testing.T, filter *flotillav1.ListAuditRequest) []*flotillav1.AuditEntry {
	t.Helper()
	log, err := client(flotillav1connect.NewSettingsServiceClient, a.url, a.key).ListAudit(t.Context(), filter)
	require.NoError(t, err)
	return log.GetEntries()
}

func putOf(key string) *flotillav1.PutRequest {
	return &flotillav1.PutRequest{Key: []byte(key), Value: []byte("private")}
}

// changeData makes changes over every protocol that accepts a single sign-on session. It also sends some requests that change nothing.
func (a *account) changeData(t *testing.T, credential string) {
	t.Helper()
	ctx, value := t.Context(), []byte(`"private"`)
	kv := client(flotillav1connect.NewKVServiceClient, a.url, credential)
	require.NoError(t, errorOf(kv.Put(ctx, putOf("k\xff"))))
	require.NoError(t, errorOf(kv.Get(ctx, &flotillav1.GetRequest{Key: []byte("k\xff")})))
	require.NoError(t, errorOf(kv.Delete(ctx, &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte("absent")}})))
	requireCode(t, connect.CodeNotFound, errorOf(kv.Put(ctx, &flotillav1.PutRequest{Key: []byte("rejected"), Lease: 7})))
	require.NoError(t, errorOf(kv.Batch(ctx, &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{{Operation: &flotillav1.Operation_Put{Put: putOf("batch")}}}})))
	require.NoError(t, errorOf(kv.Txn(ctx, &flotillav1.TxnRequest{
		Success: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Put{Put: putOf("then")}}},
		Failure: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Put{Put: putOf("else")}}},
	})))

	configs := client(flotillav1connect.NewConfigServiceClient, a.url, credential)
	require.NoError(t, errorOf(configs.PublishConfig(ctx, &flotillav1.PublishConfigRequest{Name: "flags", Body: value, Comment: "private"})))
	rollout, err := configs.PublishConfig(ctx, &flotillav1.PublishConfigRequest{Name: "flags", Body: []byte("2"), Rollout: &flotillav1.Rollout{Percent: new(10.0)}})
	require.NoError(t, err)
	require.NoError(t, errorOf(configs.EndRollout(ctx, &flotillav1.EndRolloutRequest{Name: "flags", Version: rollout.GetVersion(), Promote: true})))
	require.NoError(t, errorOf(configs.DeleteConfig(ctx, &flotillav1.DeleteConfigRequest{Name: "flags"})))
	queues := client(flotillav1connect.NewQueueServiceClient, a.url, credential)
	require.NoError(t, errorOf(queues.SendMessages(ctx, &flotillav1.SendMessagesRequest{Queue: "jobs", Messages: []*flotillav1.NewMessage{{Body: value}}})))
	require.NoError(t, errorOf(queues.PurgeQueue(ctx, &flotillav1.PurgeQueueRequest{Queue: "jobs"})))

	request, err := http.NewRequest(http.MethodPut, a.url+"/v1/kv/http", strings.NewReader("private"))
	require.NoError(t, err)
	request.Header.Set("Authorization", "Bearer "+credential)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())

	_, address, _ := strings.Cut(a.second.EtcdURL(), "://")
	connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer func() { require.NoError(t, connection.Close()) }()
	login, err := etcdserverpb.NewAuthClient(connection).Authenticate(ctx, &etcdserverpb.AuthenticateRequest{Name: a.name + "/default", Password: credential})
	require.NoError(t, err)
	_, err = etcdserverpb.NewKVClient(connection).Put(metadata.AppendToOutgoingContext(ctx, "token", login.GetToken()), &etcdserverpb.PutRequest{Key: []byte("etcd"), Value: value})
	require.NoError(t, err)
}

func TestIntegrationSSOAuditLog(t *testing.T) {
	c := newCluster(t)
	t.Run("a person's changes are listed, without values", func(t *testing.T) {
		a := c.tenant(t)
		a.changeData(t, a.signIn(t, "ann"))
		var got []string
		for _, e := range a.entries(t, &flotillav1.ListAuditRequest{Actor: "user:" + a.name + "/ann@example.com", Act: "Service."}) {
			require.Regexp(t, `^127\.0\.0\.1:`, e.GetAddress())
			require.NotEmpty(t, e.GetRequestId())
			got = append(got, fmt.Sprint(e.GetAct(), " ", e.GetSubject(), " ", e.GetDetail()))
		}
		require.ElementsMatch(t, []string{
			`KVService.Put "k\xff" default: key written`,
			"KVService.Put batch default: key written",
			"KVService.Put then default: key written",
			"KVService.Put http default: key written",
			"KVService.Put etcd default: key written",
			"ConfigService.PublishConfig flags default: document published",
			"ConfigService.PublishConfig flags default: document published as a rollout",
			"ConfigService.EndRollout flags default: rollout of version 2 promoted",
			"ConfigService.DeleteConfig flags default: document deleted",
			"QueueService.SendMessages jobs default: messages sent: 1",
			"QueueService.PurgeQueue jobs default: queue purged",
		}, got)
	})
	t.Run("the actor filter accepts an email address or an IP address", func(t *testing.T) {
		a := c.tenant(t)
		a.signIn(t, "ann")
		a.signIn(t, "joann")
		require.Len(t, a.entries(t, &flotillav1.ListAuditRequest{Actor: "Ann@example.com"}), 1)
		require.Empty(t, a.entries(t, &flotillav1.ListAuditRequest{Actor: "192.0.2.1"}))
		local := a.entries(t, &flotillav1.ListAuditRequest{Actor: "127.0.0.1"})
		require.Len(t, local, 3)
		for _, e := range local {
			require.NotContains(t, e.GetActor(), "operator:", "a tenant must not learn an operator's address")
		}
	})
	t.Run("changes made with an API key are not listed, even if a person created the key", func(t *testing.T) {
		a := c.tenant(t)
		key := a.createKey(t, a.signIn(t, "ann")).GetSecret()
		before := a.audit(t)
		a.changeData(t, key)
		require.Equal(t, before, a.audit(t))
	})
	t.Run("a person's changes have a rate limit of their own", func(t *testing.T) {
		a := c.tenant(t)
		session := a.signIn(t, "ann")
		txn := &flotillav1.TxnRequest{} // its puts count toward the audit limit, although their branch never runs
		for i := range 100 {
			txn.Failure = append(txn.Failure, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: putOf(fmt.Sprint(i))}})
		}
		eventually(t, func() bool {
			err := errorOf(client(flotillav1connect.NewKVServiceClient, a.url, session).Txn(t.Context(), txn))
			return err != nil && strings.Contains(err.Error(), "audited_changes_per_second")
		})
		require.NoError(t, a.put(t, a.key))
		a.createKey(t, session)
	})
}
