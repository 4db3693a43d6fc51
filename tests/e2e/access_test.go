package e2e

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	"github.com/flotillakv/flotilla/tests/process"
)

// accessLog is the path of a node's access log.
type accessLog string

// lines returns the lines logged so far.
func (l accessLog) lines(t *testing.T) (lines []access.Line) {
	t.Helper()
	text, err := os.ReadFile(string(l))
	require.NoError(t, err)
	require.NotContains(t, string(text), "secret")
	for line := range strings.Lines(string(text)) {
		var one access.Line
		require.NoError(t, json.Unmarshal([]byte(line), &one), line)
		lines = append(lines, one)
	}
	return lines
}

// await waits for the log line of the first call to the given RPC.
func (l accessLog) await(t *testing.T, procedure string) access.Line {
	t.Helper()
	var found access.Line
	require.Eventually(t, func() bool {
		for _, line := range l.lines(t) {
			if line.Procedure == procedure {
				found = line
				return true
			}
		}
		return false
	}, time.Minute, 10*time.Millisecond, procedure)
	return found
}

// TestAccessLog checks that a call over any protocol logs one line with its caller and outcome, but none of its data.
func TestAccessLog(t *testing.T) {
	t.Parallel()
	log := accessLog(filepath.Join(t.TempDir(), "access.log"))
	node := process.Dev(t, "--access-log", string(log), "--log-format", "json")
	c := curlOf(node)
	c.put(t, "/v1/kv/secret-key", "secret").ok(t)
	line := log.await(t, "PUT /v1/kv")
	require.EqualValues(t, "dev", line.Tenant)
	require.True(t, strings.HasPrefix(line.Credential, "key:dev/"), line.Credential)
	require.Equal(t, "default", line.Namespace)
	require.Equal(t, "ok", line.Code)
	require.Equal(t, http.StatusOK, line.HTTPStatus)
	require.NotEmpty(t, line.RequestID)
	require.EqualValues(t, len("secret"), line.BytesIn)
	require.Positive(t, line.BytesOut)
	require.Positive(t, line.Duration)
	require.True(t, strings.HasPrefix(line.Peer, "127.0.0.1:"), line.Peer)
	require.WithinDuration(t, time.Now(), line.Time, time.Minute)

	require.Equal(t, http.StatusNotFound, c.get(t, "/v1/kv/secret-other?serializable=true").status)
	require.Equal(t, "not_found", log.await(t, "GET /v1/kv").Code)
	require.Equal(t, http.StatusNotFound, c.get(t, "/secret").status)
	require.Equal(t, http.StatusNotFound, log.await(t, "other").HTTPStatus)

	client := node.Client(t) // the SDK sends its calls over a stream
	for range 3 {
		_, err := client.Namespace("default").KV.Put(t.Context(), "secret-key", []byte("secret"), nil)
		require.NoError(t, err)
	}
	_, err := client.Namespace("none").KV.Get(t.Context(), "k", nil)
	require.Error(t, err)
	require.NoError(t, client.Close())
	line = log.await(t, "/flotilla.v1.KVService/Pipeline")
	require.EqualValues(t, 4, line.Operations)
	require.EqualValues(t, 1, line.Failed)

	conn, err := grpc.NewClient(strings.TrimPrefix(node.Info.EtcdURL, "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close()) }()
	_, err = pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("secret-key"), Value: []byte("secret")})
	require.NoError(t, err)
	line = log.await(t, "/etcdserverpb.KV/Put")
	require.EqualValues(t, "dev", line.Tenant)
	require.Equal(t, "default", line.Namespace)
	require.Equal(t, "ok", line.Code)
	require.Greater(t, line.BytesIn, int64(len("secret-keysecret")))

	response, err := http.Post(node.Info.EtcdURL+"/v3/maintenance/status", "application/json", strings.NewReader("{}"))
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	line = log.await(t, "/etcdserverpb.Maintenance/Status")
	require.Equal(t, http.StatusOK, line.HTTPStatus)
	require.EqualValues(t, "dev", line.Tenant)

	credential, err := os.ReadFile(node.Info.OperatorFile)
	require.NoError(t, err)
	_, err = adminv1connect.NewAdminServiceClient(http.DefaultClient, node.Info.OpsURL,
		connect.WithInterceptors(process.Bearer(strings.TrimSpace(string(credential))))).ListTenants(t.Context(), &adminv1.ListTenantsRequest{})
	require.NoError(t, err)
	line = log.await(t, adminv1connect.AdminServiceListTenantsProcedure)
	require.Equal(t, "operator:bootstrap", line.Credential)
	require.Empty(t, line.Tenant)

	// Rename the file as logrotate would. The node must then create a new file.
	before := len(log.lines(t))
	require.NoError(t, os.Rename(string(log), string(log)+".1"))
	require.Eventually(t, func() bool {
		c.get(t, "/v1/kv/secret-key").ok(t)
		_, err := os.Stat(string(log))
		return err == nil
	}, time.Minute, 10*time.Millisecond)
	log.await(t, "GET /v1/kv")
	require.GreaterOrEqual(t, len(accessLog(string(log)+".1").lines(t)), before)
	node.Stop(t)
	for line := range strings.Lines(node.Output()) {
		if strings.HasPrefix(line, "{") {
			require.True(t, json.Valid([]byte(line)), line)
		}
		require.NotContains(t, line, "level=")
	}
}
