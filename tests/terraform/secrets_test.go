package terraform

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestPushSecretsAreWriteOnly(t *testing.T) {
	w := newWorkspace(t)
	requests, bodies := make(chan http.Header, 1), make(chan []byte, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // a partial body fails the signature check
		requests <- r.Header
		bodies <- body
	}))
	defer receiver.Close()
	expect := func(authorization, signingSecret string) {
		t.Helper()
		result, err := w.push.TestPushTarget(t.Context(), &flotillav1.TestPushTargetRequest{Queue: "a", Body: []byte("hello")})
		require.NoError(t, err)
		require.Empty(t, result.GetAttempt().GetError())
		header := <-requests
		require.Equal(t, authorization, header.Get("Authorization"))
		key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(signingSecret, "whsec_"))
		require.NoError(t, err)
		mac := hmac.New(sha256.New, key)
		fmt.Fprintf(mac, "%s.%s.%s", header.Get("Webhook-Id"), header.Get("Webhook-Timestamp"), <-bodies)
		require.Contains(t, header.Get("Webhook-Signature"), base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	first, second := "whsec_"+strings.Repeat("A", 32), "whsec_"+strings.Repeat("B", 32)
	w.write("main.tf", fmt.Sprintf(`
		resource "flotilla_push_target" "a" {
			queue = "a"
			url = "%s/one"
			concurrency = 3
			secret_headers_wo = { authorization = "token-1" }
			secret_headers_wo_version = 1
			signing_secret_wo = %q
			signing_secret_wo_version = 1
		}`, receiver.URL, first))
	require.NotRegexp(t, "token-|whsec_", w.apply()+w.read("terraform.tfstate"))
	expect("token-1", first)

	t.Log("a secret changes only with its version")
	w.edit("token-1", "token-2")
	w.edit(first, second)
	require.Empty(t, w.plan())
	w.edit("concurrency = 3", "concurrency = 4")
	w.apply()
	expect("token-1", first)
	w.edit("version = 1", "version = 2")
	require.NotRegexp(t, "token-|whsec_", w.apply()+w.read("terraform.tfstate"))
	expect("token-2", second)
	expect("token-2", first) // the previous secret is still valid during the overlap

	t.Log("a header that was removed by hand is drift")
	_, err := w.push.SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{
		Queue: "a", Settings: &flotillav1.PushSettings{Url: receiver.URL + "/one", Concurrency: 4},
	})
	require.NoError(t, err)
	require.Equal(t, map[string]string{"flotilla_push_target.a": "secret_header_names"}, w.plan())
	w.apply()

	t.Log("a new URL gets the headers, and a rotation without a secret generates one")
	w.edit("/one", "/two")
	w.edit(strconv.Quote(second), "null")
	w.edit("signing_secret_wo_version = 2", "signing_secret_wo_version = 3")
	w.apply()
	expect("token-2", w.attribute("flotilla_push_target.a", "signing_secret"))
}

func TestSSOProvider(t *testing.T) {
	w := newWorkspace(t)
	w.write("main.tf", fmt.Sprintf(`
		resource "flotilla_sso_provider" "a" {
			issuer = %q
			client_id = "first"
			client_secret_wo = "hidden\r\n"
			client_secret_wo_version = 1
			scopes = ["groups"]
			roles = [{ name = "readers", claims = { groups = "staff" }, permissions = [{ actions = ["read"] }] }]
		}`, newIdentityProvider(t)))
	require.NotContains(t, w.apply()+w.read("terraform.tfstate"), "hidden")

	got, err := w.sso.GetSSOProvider(t.Context(), &flotillav1.GetSSOProviderRequest{})
	require.NoError(t, err)
	got.Provider.Roles[0].Claims["groups"] = "guests"
	_, err = w.sso.SetSSOProvider(t.Context(), &flotillav1.SetSSOProviderRequest{Provider: got.GetProvider()})
	require.NoError(t, err)
	require.Equal(t, map[string]string{"flotilla_sso_provider.a": "roles"}, w.plan())
	w.edit("first", "second")
	w.apply()

	w.remove("terraform.tfstate")
	w.run("import", "flotilla_sso_provider.a", "tenant")
	require.Equal(t, map[string]string{"flotilla_sso_provider.a": "client_secret_wo_version"}, w.plan())
	w.run("destroy", "-auto-approve")
	got, err = w.sso.GetSSOProvider(t.Context(), &flotillav1.GetSSOProviderRequest{})
	require.NoError(t, err)
	require.Nil(t, got.GetProvider())
}

func TestAPIKeyIsReplacedAfterAChangeToItsAccessOrAManualRotation(t *testing.T) {
	w := newWorkspace(t)
	const address = "flotilla_api_key.a"
	w.write("main.tf", `
		resource "flotilla_api_key" "a" {
			permissions = [{ actions = ["read"] }]
			aws = false
		}`)
	w.apply()
	for _, change := range []func(){
		func() { w.edit("read", "queue-send") },
		func() { w.edit("false", "true") },
		func() { w.cli("key rotate " + w.attribute(address, "id")) },
	} {
		change()
		require.Equal(t, map[string]string{address: "delete create"}, w.plan())
		w.apply()
	}
	require.NotEmpty(t, w.attribute(address, "aws_secret_access_key"))

	id := w.attribute(address, "id")
	w.remove("terraform.tfstate")
	w.run("import", address, id)
	w.apply()
	require.Equal(t, id, w.attribute(address, "id"))
	require.Empty(t, w.attribute(address, "secret"))
}

func TestApplyAfterAManualRotationKeepsTheOldCredentialValidDuringTheOverlap(t *testing.T) {
	w := newWorkspace(t)
	first, second := "whsec_"+strings.Repeat("A", 32), "whsec_"+strings.Repeat("B", 32)
	w.write("main.tf", fmt.Sprintf(`
		resource "flotilla_api_key" "a" {}
		resource "flotilla_api_key" "b" {
			tenant = %q
			lifecycle { create_before_destroy = true }
		}
		resource "flotilla_push_target" "a" {
			queue = "a"
			url = "http://127.0.0.1:1"
			signing_secret_wo = %q
			signing_secret_wo_version = 1
		}`, w.node.Info.Tenant, first))
	w.apply()
	addresses, old := []string{"flotilla_api_key.a", "flotilla_api_key.b"}, map[string]string{}
	for _, address := range addresses {
		old[address] = w.attribute(address, "id")
		w.cli("key rotate --overlap 1h " + old[address])
	}
	rotated, err := w.push.RotatePushSecret(t.Context(), &flotillav1.RotatePushSecretRequest{Queue: "a", SigningSecret: second, Overlap: durationpb.New(72 * time.Hour)})
	require.NoError(t, err)
	w.edit(first, second)
	w.edit("version = 1", "version = 2")
	output := w.apply()

	keys := func() (ids []string) {
		list, err := w.tenant.ListAPIKeys(t.Context(), &flotillav1.ListAPIKeysRequest{})
		require.NoError(t, err)
		for _, key := range list.GetApiKeys() {
			ids = append(ids, key.GetId())
		}
		return ids
	}
	for _, address := range addresses {
		require.Contains(t, keys(), old[address])
		require.NotEqual(t, old[address], w.attribute(address, "id"), "the state has a key that outlasts the overlap")
	}
	require.Contains(t, output, "Left flotilla_api_key to expire")
	target, err := w.push.GetPushTarget(t.Context(), &flotillav1.GetPushTargetRequest{Queue: "a"})
	require.NoError(t, err)
	require.Equal(t, rotated.GetTarget().GetPreviousSecretExpiresAt().AsTime(), target.GetTarget().GetPreviousSecretExpiresAt().AsTime())

	t.Log("a key that was not rotated is revoked")
	id := w.attribute(addresses[0], "id")
	w.run("destroy", "-auto-approve")
	require.NotContains(t, keys(), id)
}
