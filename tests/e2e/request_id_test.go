package e2e

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

const reused = flotillav1.Reason_REASON_REQUEST_ID_REUSED

// putBySurface returns a function for each protocol that writes a key with a request ID. Each returns the revision or the error reason.
func putBySurface(node *process.Process, client *flotilla.Client) map[string]func(t *testing.T, key, value, id string) string {
	c := curlOf(node)
	encoded := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	return map[string]func(t *testing.T, key, value, id string) string{
		"plain HTTP": func(t *testing.T, key, value, id string) string {
			t.Helper()
			a := c.put(t, "/v1/kv/"+key, value, "Idempotency-Key", id)
			if a.status != http.StatusOK {
				a.refused(t, http.StatusUnprocessableEntity, reused)
				return reused.String()
			}
			var put struct{ Revision string }
			a.decode(t, &put)
			return put.Revision
		},
		"unary": func(t *testing.T, key, value, id string) string {
			t.Helper()
			a := c.post(t, kvService+"Put", fmt.Sprintf(`{"key":%q,"value":%q,"requestId":%q}`, encoded(key), encoded(value), id))
			if a.status != http.StatusOK {
				a.refusedRPC(t, "failed_precondition", reused)
				return reused.String()
			}
			var put struct{ Revision string }
			a.decode(t, &put)
			return put.Revision
		},
		"batch": func(t *testing.T, key, value, id string) string {
			t.Helper()
			a := c.post(t, kvService+"Batch", fmt.Sprintf(
				`{"operations":[{"put":{"key":%q,"value":%q,"requestId":%q}}]}`, encoded(key), encoded(value), id)).ok(t)
			var batch struct {
				Results []struct {
					Put   struct{ Revision string }
					Error struct{ Info struct{ Reason string } }
				}
			}
			require.NoError(t, json.Unmarshal([]byte(a.body), &batch))
			return batch.Results[0].Put.Revision + batch.Results[0].Error.Info.Reason
		},
		"pipeline": func(t *testing.T, key, value, id string) string {
			t.Helper()
			put, err := client.Namespace("default").KV.Put(t.Context(), key, []byte(value), &flotilla.PutOptions{RequestID: id})
			if err != nil {
				require.ErrorIs(t, err, flotilla.ErrRequestIDReused)
				require.False(t, flotilla.OutcomeUnknown(err))
				return reused.String()
			}
			return fmt.Sprint(put.Revision)
		},
	}
}

// TestRequestIDCannotBeReusedForAnotherWrite reuses a request ID. The same write is applied once over any protocol. A different write is
// rejected instead of silently dropped.
func TestRequestIDCannotBeReusedForAnotherWrite(t *testing.T) {
	t.Parallel()
	cluster := process.NewCluster(t, 1, "--data-shards", "1")
	passing := cluster.Add(t, "--roles", "gateway") // this node forwards every request
	for i, node := range cluster.Nodes {
		node.Info = cluster.Info
		node.Info.APIURL = cluster.APIURLs(i)[0]
	}
	here, there := cluster.Client(t, 0), cluster.Client(t, 1)
	ways := putBySurface(cluster.Nodes[0], here)
	for name, put := range putBySurface(passing, there) {
		ways[name+", passed on"] = put
	}
	for name, first := range ways {
		t.Run(name, func(t *testing.T) {
			id := "job " + name
			revision := first(t, "first", name, id)
			require.NotEqual(t, reused.String(), revision)
			for other, again := range ways {
				require.Equal(t, revision, again(t, "first", name, id), other)
				require.Equal(t, reused.String(), again(t, "second", name, id), "%s: another key", other)
				require.Equal(t, reused.String(), again(t, "first", "other", id), "%s: another value", other)
			}
			c := curlOf(cluster.Nodes[0])
			c.delete(t, "/v1/kv/first", "Idempotency-Key", id).refused(t, http.StatusUnprocessableEntity, reused)
			require.Equal(t, name, c.get(t, "/v1/kv/first").ok(t).body)
			c.get(t, "/v1/kv/second").refused(t, http.StatusNotFound, flotillav1.Reason_REASON_KEY_NOT_FOUND)
		})
	}
}

// TestReplayingAnotherCallersRequestIDStillRequiresPermission replays another caller's request ID. The cached response must be returned
// only if the replaying API key has permission to make the original request.
func TestReplayingAnotherCallersRequestIDStillRequiresPermission(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	admin := node.Client(t)
	with := func(permissions ...*flotilla.Permission) *flotilla.KV {
		_, secret, err := admin.CreateAPIKey(t.Context(), flotilla.APIKeySpec{Permissions: permissions})
		require.NoError(t, err)
		client, err := flotilla.New(flotilla.Config{URL: node.Info.APIURL, APIKey: secret})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, client.Close()) })
		return client.Namespace("default").KV
	}
	writes := &flotilla.Permission{Actions: []flotillav1.Action{flotilla.ActionWrite}, Prefix: []byte("cfg/")}
	reads := &flotilla.Permission{Actions: []flotillav1.Action{flotilla.ActionRead}}
	all := admin.Namespace("default").KV
	_, err := all.Put(t.Context(), "secret", []byte("hidden"), nil)
	require.NoError(t, err)
	deploy := flotilla.Txn{RequestID: "deploy-1", Then: []flotilla.Op{
		flotilla.OpGet("secret"), flotilla.OpPut("cfg/a", []byte("1"), nil),
	}}
	first, err := with(reads, writes).Txn(t.Context(), deploy)
	require.NoError(t, err)
	require.Equal(t, "hidden", string(first.Results[0].KV.Value))

	writer := with(writes)
	_, err = writer.Txn(t.Context(), flotilla.Txn{RequestID: "deploy-1", Then: []flotilla.Op{flotilla.OpPut("cfg/a", []byte("1"), nil)}})
	require.ErrorIs(t, err, flotilla.ErrRequestIDReused, "another request")
	_, err = writer.Txn(t.Context(), deploy)
	require.ErrorIs(t, err, flotilla.ErrPermissionDenied, "the same request, which it was not allowed")
	for name, kv := range map[string]*flotilla.KV{"a renewed key": with(reads, writes), "one that allows more": all} {
		again, err := kv.Txn(t.Context(), deploy)
		require.NoError(t, err, name)
		require.Equal(t, first, again, name)
	}
}

// TestRetriedLeaseGrantCreatesOnlyOneLease sends each grant and revoke twice. The server chooses the lease IDs.
func TestRetriedLeaseGrantCreatesOnlyOneLease(t *testing.T) {
	t.Parallel()
	c := curlOf(process.Shared(t))
	const service = "flotilla.v1.LeaseService/"
	grant := func(fields string) answer {
		return c.post(t, service+"GrantLease", `{"requestId":"grant","ttl":"60s"`+fields+`}`)
	}
	var first, again struct{ ID string }
	grant("").ok(t).decode(t, &first)
	grant("").ok(t).decode(t, &again)
	require.Equal(t, first, again)
	grant(`,"id":"7"`).refusedRPC(t, "failed_precondition", reused)
	c.post(t, service+"GrantLease", `{"requestId":"grant","ttl":"61s"}`).refusedRPC(t, "failed_precondition", reused)
	revoke := func(id string) answer {
		return c.post(t, service+"RevokeLease", fmt.Sprintf(`{"requestId":"revoke","id":%q}`, id))
	}
	once := revoke(first.ID).ok(t)
	require.Equal(t, once.body, revoke(first.ID).ok(t).body)
	revoke("8").refusedRPC(t, "failed_precondition", reused)
}
