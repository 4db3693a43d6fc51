package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// The secrets type maps the values that must not leak to their descriptions.
type secrets map[string]string

// add records a credential, its secret part, and the secret's SHA-256 hash in several encodings.
func (s secrets) add(what, text string) {
	s[what] = text
	parts := strings.Split(text, "_")
	if len(parts) != 3 {
		return
	}
	s["secret part of "+what] = parts[2]
	bits, err := base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding).DecodeString(parts[2])
	if err != nil {
		return
	}
	hash := sha256.Sum256(bits)
	s["hash of "+what] = hex.EncodeToString(hash[:])
	s["hash of "+what+" in base64"] = base64.StdEncoding.EncodeToString(hash[:])
	s["hash of "+what+" in bytes"] = fmt.Sprintf("%d", hash[:])
	s["raw hash of "+what] = string(hash[:])
}

// TestSecretsDoNotLeak creates, uses, rejects and revokes every kind of credential with debug logging on, and searches the
// node's output for them.
func TestSecretsDoNotLeak(t *testing.T) {
	t.Parallel()
	c := process.NewCluster(t, 1, "--data-shards", "1", "--log-level", "debug", "--access-log", "-")
	ctx := t.Context()
	found := make(secrets)
	found.add("the tenant's key", c.Info.APIKey)
	operatorText, err := os.ReadFile(filepath.Join(c.Nodes[0].DataDir, "operator.token"))
	require.NoError(t, err)
	operator := strings.TrimSpace(string(operatorText))
	found.add("the operator's credential", operator)
	var told strings.Builder // errors and responses that should contain no credential
	tell := func(message any, err error) { fmt.Fprintln(&told, message, err) }

	admins := func(credential string) adminv1connect.AdminServiceClient {
		return adminv1connect.NewAdminServiceClient(http.DefaultClient, c.OpsURL(0), connect.WithInterceptors(process.Bearer(credential)))
	}
	as := func(credential string) (flotillav1connect.KVServiceClient, flotillav1connect.TenantServiceClient, flotillav1connect.AuthServiceClient) {
		with := connect.WithInterceptors(process.Bearer(credential))
		url := c.APIURLs(0)[0]
		return flotillav1connect.NewKVServiceClient(http.DefaultClient, url, with), flotillav1connect.NewTenantServiceClient(http.DefaultClient, url, with),
			flotillav1connect.NewAuthServiceClient(http.DefaultClient, url, with)
	}
	made, err := admins(operator).CreateTenants(ctx, &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{{Name: "acme"}}})
	require.NoError(t, err)
	found.add("acme's key", made.GetResults()[0].GetSecret())
	eve, err := admins(operator).CreateOperator(ctx, &adminv1.CreateOperatorRequest{Operator: &adminv1.Operator{Name: "eve", Role: adminv1.OperatorRole_OPERATOR_ROLE_VIEWER}})
	require.NoError(t, err)
	found.add("eve's credential", eve.GetSecret())
	tell(admins(eve.GetSecret()).SuspendTenant(ctx, &adminv1.SuspendTenantRequest{Tenant: "acme"}))
	tell(admins(operator).ListOperators(ctx, &adminv1.ListOperatorsRequest{}))
	tell(admins(operator).ListAPIKeys(ctx, &adminv1.ListAPIKeysRequest{Tenant: "acme"}))

	kv, tenants, auths := as(c.Info.APIKey)
	second, err := tenants.CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{Description: "second"})
	require.NoError(t, err)
	found.add("a second key", second.GetSecret())
	rotated, err := tenants.RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: second.GetApiKey().GetId(), Overlap: durationpb.New(0)})
	require.NoError(t, err)
	found.add("a key that replaces it", rotated.GetSecret())
	token, err := auths.ExchangeToken(ctx, &flotillav1.ExchangeTokenRequest{})
	require.NoError(t, err)
	found["a token"] = token.GetToken()
	found["a token's signature"] = token.GetToken()[strings.LastIndexByte(token.GetToken(), '.')+1:]
	events, err := auths.ExchangeToken(ctx, &flotillav1.ExchangeTokenRequest{EventStream: true})
	require.NoError(t, err)
	found["a token in a URL"] = events.GetToken()
	page := curl{base: c.APIURLs(0)[0]}
	page.watch(t, "/v1/kv?watch=true&access_token="+events.GetToken())
	for _, path := range []string{"/v1/kv?", "/v1/kv?watch=true&limit=1&", "/v1/kv/a?watch=%&", "/v1/queues/a/receive?", "/v1/what?", "/" + kvService + "Get?"} {
		tell(page.get(t, path+"access_token="+events.GetToken()).body, nil)
	}
	wrong := "flk_" + strings.Split(c.Info.APIKey, "_")[1] + "_" + strings.Repeat("b", 51) + "a"
	found.add("a wrong key", wrong)
	found["a token that was changed"] = token.GetToken()[:len(token.GetToken())-6] + "AAAAAA"
	found["garbage"] = "hunter2-hunter2-hunter2"
	found["a value"] = "what-the-value-says"
	tell(kv.Put(ctx, &flotillav1.PutRequest{Key: []byte("k"), Value: []byte(found["a value"])}))
	for _, credential := range []string{second.GetSecret(), rotated.GetSecret(), wrong, found["a token"], found["a token that was changed"], found["garbage"], operator, "flk_" + found["garbage"]} {
		someKV, someTenants, someAuths := as(credential)
		tell(someKV.Delete(ctx, &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte("none")}}))
		tell(someTenants.ListAPIKeys(ctx, &flotillav1.ListAPIKeysRequest{}))
		tell(someTenants.RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: credential}))
		tell(someTenants.DeleteIssuer(ctx, &flotillav1.DeleteIssuerRequest{Name: "none"}))
		_, err := someAuths.ExchangeToken(ctx, &flotillav1.ExchangeTokenRequest{Ttl: durationpb.New(-1)})
		tell(nil, err)
		tell(admins(credential).ListTenants(ctx, &adminv1.ListTenantsRequest{}))
		plain := curl{base: c.APIURLs(0)[0], key: credential}
		tell(plain.get(t, "/v1/kv/none").body, nil)
	}
	etcdCalls(ctx, t, c, found, tell)
	logs := c.Nodes[0].Output()
	require.Contains(t, logs, "level=DEBUG msg=rpc", "debug logging is enabled")
	audit, err := admins(operator).ListAudit(ctx, &adminv1.ListAuditRequest{PageSize: 1000})
	require.NoError(t, err)
	require.Greater(t, len(audit.GetEntries()), 5)
	places := map[string]string{"the log": logs, "errors and answers": told.String(), "the audit log": audit.String()}
	for _, path := range []string{"/metrics", "/status", "/readyz", "/debug/pprof/cmdline", "/debug/pprof/goroutine?debug=2"} {
		places[path] = curl{base: c.OpsURL(0)}.get(t, path).ok(t).body
	}
	for _, name := range []string{"cmdline", "environ"} {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", c.Nodes[0].PID(), name))
		if os.IsNotExist(err) {
			continue // not available on this operating system
		}
		require.NoError(t, err)
		places[name] = string(text)
	}
	for place, text := range places {
		for what, secret := range found {
			if strings.Contains(text, secret) { // NotContains would print it all
				require.Fail(t, "a secret has leaked", "%s is in %s", what, place)
			}
		}
	}
	requireSealed(t, c.Nodes[0].DataDir, found)
}

// etcdCalls logs in on the etcd port with valid and invalid credentials.
func etcdCalls(ctx context.Context, t *testing.T, c *process.Cluster, found secrets, tell func(any, error)) {
	t.Helper()
	conn := dialEtcd(t, c.EtcdEndpoints()[0])
	id, secret := strings.Split(c.Info.APIKey, "_")[1], strings.Split(c.Info.APIKey, "_")[2]
	good, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: id, Password: secret})
	require.NoError(t, err)
	found["etcd's token"] = good.GetToken()
	tell(pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: id, Password: found["garbage"]}))
	for _, token := range []string{good.GetToken(), found["garbage"], found["a wrong key"] + "@default", found["a token"], found["a token that was changed"]} {
		as := metadata.AppendToOutgoingContext(ctx, "token", token)
		answer, err := pb.NewKVClient(conn).Range(as, &pb.RangeRequest{Key: []byte("none")})
		tell(answer, err)
		status, err := pb.NewAuthClient(conn).UserAdd(as, &pb.AuthUserAddRequest{Name: "x", Password: found["garbage"]})
		tell(status, err)
	}
}

// requireSealed checks that credentials appear only in their dedicated files in a data directory, and that those files are readable only
// by their owner.
func requireSealed(t *testing.T, dir string, found secrets) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		if os.IsNotExist(err) {
			return nil // the store has since deleted this file
		}
		for what, secret := range found {
			if strings.Contains(what, "hash") || what == "a value" || !bytes.Contains(data, []byte(secret)) {
				continue // hashes and user values are expected on disk
			}
			name := filepath.Base(path)
			require.True(t, name == "operator.token" || name == "tenant-test.json", "%s is in %s", what, path)
			info, err := entry.Info()
			require.NoError(t, err)
			require.Equal(t, os.FileMode(0o600), info.Mode().Perm(), path)
		}
		return err
	}))
}

// TestFirstOperatorCredentialIsCreatedOnlyOnce checks that a new cluster writes one operator credential to a file with mode 0600. A
// restart must not create another credential, even if the file was deleted.
func TestFirstOperatorCredentialIsCreatedOnlyOnce(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		path := filepath.Join(node.DataDir, "operator.token")
		first, err := os.ReadFile(path)
		require.NoError(t, err)
		info, err := os.Stat(path)
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
		list := func(credential string) (*adminv1.ListOperatorsResponse, error) {
			client := adminv1connect.NewAdminServiceClient(http.DefaultClient, node.Info.OpsURL, connect.WithInterceptors(process.Bearer(strings.TrimSpace(credential))))
			return client.ListOperators(t.Context(), &adminv1.ListOperatorsRequest{})
		}
		before, err := list(string(first))
		require.NoError(t, err)
		require.Len(t, before.GetOperators(), 1)

		node.Stop(t)
		node.Start(t)
		again, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, first, again)
		after, err := list(string(first))
		require.NoError(t, err)
		require.True(t, proto.Equal(before, after), "a restart creates no second operator")

		require.NoError(t, os.Remove(path))
		node.Stop(t)
		node.Start(t)
		_, err = os.Stat(path)
		require.True(t, os.IsNotExist(err), "a deleted credential file is not recreated")
		_, err = list(string(first))
		require.NoError(t, err)
	})
}
