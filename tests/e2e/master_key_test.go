package e2e

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/fakeidp"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const heldHeader = "the value of a secret header"

// A keyHolder holds one of each kind of credential that depends on a master key, all for the dev tenant.
type keyHolder struct {
	t        *testing.T
	node     *process.Process
	receiver *pushReceiver

	aws                        *flotillav1.CreateAPIKeyResponse
	setTarget                  *flotillav1.SetPushTargetRequest
	token, session, pushSecret string
}

func newKeyHolder(t *testing.T, node *process.Process) *keyHolder {
	t.Helper()
	h := &keyHolder{t: t, node: node, receiver: newPushReceiver(t, nil)}
	h.issue()
	h.setTarget = &flotillav1.SetPushTargetRequest{
		Queue: "q", RequestId: rand.Text(), Settings: &flotillav1.PushSettings{Url: h.receiver.url}, SecretHeaders: map[string]string{"X-Token": heldHeader},
	}
	h.pushSecret = succeeds(h.user().SetPushTarget(t.Context(), h.setTarget))(t).GetSigningSecret()
	role := &flotillav1.SSORole{Name: "all", Claims: map[string]string{"sub": "ada"}, Permissions: tenancy.FullAccess().Proto()}
	succeeds(bearerClient(flotillav1connect.NewSSOServiceClient, node.Info.APIURL, node.Info.APIKey).SetSSOProvider(t.Context(), &flotillav1.SetSSOProviderRequest{
		ClientSecret: fakeidp.ClientSecret, Provider: &flotillav1.SSOProvider{Issuer: fakeidp.New(t).URL, ClientId: "flotilla", Roles: []*flotillav1.SSORole{role}},
	}))(t)
	h.session = fakeidp.SignIn(t, node.Info.APIURL+"/sso/tenants/dev/")
	return h
}

func (h *keyHolder) user() *pushUser {
	return newPushUser(h.t, h.node.Info.APIURL, h.node.Info.APIKey, "")
}

// issue obtains a new token and a new AWS access key.
func (h *keyHolder) issue() {
	h.aws = succeeds(h.user().CreateAPIKey(h.t.Context(), &flotillav1.CreateAPIKeyRequest{Aws: true}))(h.t)
	client := bearerClient(flotillav1connect.NewAuthServiceClient, h.node.Info.APIURL, h.node.Info.APIKey)
	h.token = succeeds(client.ExchangeToken(h.t.Context(), &flotillav1.ExchangeTokenRequest{}))(h.t).GetToken()
}

func (h *keyHolder) whoAmI(credential string) error {
	_, err := bearerClient(flotillav1connect.NewAuthServiceClient, h.node.Info.APIURL, credential).WhoAmI(h.t.Context(), &flotillav1.WhoAmIRequest{})
	return err
}

func (h *keyHolder) requireWorking() {
	t := h.t
	t.Helper()
	require.NoError(t, h.whoAmI(h.token))
	require.Equal(t, http.StatusOK, sqsStatus(t, h.node, h.aws.GetAws()))
	succeeds(tenantService(h.node, h.session).CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{}))(t) // uses the refresh token
	h.user().send("hello")
	p := h.receiver.next(t)
	require.True(t, p.signedWith(h.pushSecret))
	require.Equal(t, heldHeader, p.header.Get("X-Token"))
	h.user().drained()
}

func masterKeysOf(t *testing.T, node *process.Process) adminv1connect.MasterKeyServiceClient {
	t.Helper()
	return bearerClient(adminv1connect.NewMasterKeyServiceClient, node.Info.OpsURL, ownerToken(t, node))
}

// oldMasterKeys returns the IDs of the old master keys of the given kind, such as "AWS".
func oldMasterKeys(t *testing.T, node *process.Process, kind string) (ids []string) {
	t.Helper()
	for _, key := range succeeds(masterKeysOf(t, node).ListMasterKeys(t.Context(), &adminv1.ListMasterKeysRequest{}))(t).GetKeys() {
		if key.GetState() == adminv1.MasterKeyState_MASTER_KEY_STATE_OLD && strings.HasSuffix(key.GetKind().String(), kind) {
			ids = append(ids, key.GetId())
		}
	}
	require.NotEmpty(t, ids)
	return ids
}

func TestRequestsSucceedDuringMasterKeyRotation(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := drillCluster(t, 3)
		h := newKeyHolder(t, node)
		version, later := h.user().get().GetTarget().GetVersion(), *h
		rotation := node.Home.Launch(t, "master-key", "rotate", "all", "--sign-now")
		for tick := time.Tick(500 * time.Millisecond); !rotation.HasEnded(); <-tick {
			h.requireWorking()
			later.issue()
			later.requireWorking()
		}
		rotation.Await(t, "root key: none")
		h.requireWorking()
		require.Equal(t, h.pushSecret, succeeds(h.user().SetPushTarget(t.Context(), h.setTarget))(t).GetSigningSecret(), "a retry is recognized")
		require.Equal(t, version, h.user().get().GetTarget().GetVersion())

		for _, id := range oldMasterKeys(t, node, "") {
			require.Contains(t, operate(t, node, failed, "master-key retire "+id), "wait, or use --force")
			operate(t, node, done, "master-key retire --force "+id)
		}
		require.Error(t, h.whoAmI(h.token), "a token signed with a retired key is rejected, even if it was verified before")
		h.issue()
		h.requireWorking()
	})
}

func TestMasterKeyRotationSurvivesKills(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("an old key is needed for 20 minutes, which requires the fake clock")
		}
		flags := append(append(drillFlags(1), "--credentials-dir", t.TempDir()), rootKeyFlags(t, newRootKey())...)
		node := process.Dev(t, flags...)
		h := newKeyHolder(t, node)
		crash := func() {
			node.Kill(t)
			node.Start(t, flags...)
			h.requireWorking()
		}
		rotation := node.Home.Launch(t, "master-key", "rotate", "all", "--sign-now")
		require.Eventually(t, func() bool { return strings.Contains(node.Home.Run(t, "master-key", "list").Stdout, "next") }, time.Minute, 50*time.Millisecond)
		crash()
		rotation.Kill()
		kind := adminv1.MasterKeyKind_MASTER_KEY_KIND_SECRETS
		succeeds(masterKeysOf(t, node).RotateMasterKeys(t.Context(), &adminv1.RotateMasterKeysRequest{Kinds: []adminv1.MasterKeyKind{kind, adminv1.MasterKeyKind_MASTER_KEY_KIND_AWS}}))(t)
		require.Len(t, oldMasterKeys(t, node, ""), 3, "the interrupted rotation was continued")
		require.Equal(t, 3, strings.Count(operate(t, node, done, "master-key dependents"), oldMasterKeys(t, node, "SECRETS")[0]))
		for req := (&adminv1.ScanDependentsRequest{Kind: kind, Reencrypt: true}); ; {
			crash()
			if req.PageToken = succeeds(masterKeysOf(t, node).ScanDependents(t.Context(), req))(t).GetNextPageToken(); req.GetPageToken() == "" {
				break
			}
		}

		node.Kill(t)
		<-time.After(21 * time.Minute)
		node.Start(t, flags...)
		dependent := h.aws.GetApiKey().GetId()
		require.Contains(t, operate(t, node, failed, "master-key retire "+oldMasterKeys(t, node, "AWS")[0]), dependent)
		succeeds(h.user().RevokeAPIKey(t.Context(), &flotillav1.RevokeAPIKeyRequest{Id: dependent}))(t)
		h.issue()
		for _, id := range oldMasterKeys(t, node, "") {
			operate(t, node, done, "master-key retire "+id)
			crash()
		}
		require.JSONEq(t, "[]", operate(t, node, done, "master-key dependents -o json"))
	})
}

func TestAPIDoesNotRetireAMasterKeyThatIsInUse(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("an old key is needed for 20 minutes, which requires the fake clock")
		}
		node := process.Dev(t, drillFlags(1)...)
		h := newKeyHolder(t, node)
		kinds := []adminv1.MasterKeyKind{adminv1.MasterKeyKind_MASTER_KEY_KIND_SECRETS, adminv1.MasterKeyKind_MASTER_KEY_KIND_AWS}
		succeeds(masterKeysOf(t, node).RotateMasterKeys(t.Context(), &adminv1.RotateMasterKeysRequest{Kinds: kinds}))(t)
		node.Stop(t)
		<-time.After(21 * time.Minute)
		node.Start(t, drillFlags(1)...)
		retire := func(kind string) error {
			_, err := masterKeysOf(t, node).RetireMasterKey(t.Context(), &adminv1.RetireMasterKeyRequest{Id: oldMasterKeys(t, node, kind)[0]})
			return err
		}
		require.ErrorContains(t, retire("AWS"), h.aws.GetApiKey().GetId())
		require.ErrorContains(t, retire("SECRETS"), "in use by")
		require.Equal(t, http.StatusOK, sqsStatus(t, node, h.aws.GetAws()))

		succeeds(h.user().RevokeAPIKey(t.Context(), &flotillav1.RevokeAPIKeyRequest{Id: h.aws.GetApiKey().GetId()}))(t)
		for req := (&adminv1.ScanDependentsRequest{Kind: kinds[0], Reencrypt: true}); ; {
			if req.PageToken = succeeds(masterKeysOf(t, node).ScanDependents(t.Context(), req))(t).GetNextPageToken(); req.GetPageToken() == "" {
				break
			}
		}
		require.NoError(t, retire("AWS"))
		require.NoError(t, retire("SECRETS"))
		h.issue()
		h.requireWorking()
	})
}

func TestMasterKeyRotationReencryptsTheSecretsOfEveryPushTarget(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node, backups := drillCluster(t, 1), t.TempDir()
		settings := &flotillav1.PushSettings{Url: newPushReceiver(t, nil).url}
		for i := range 101 { // more than a page
			succeeds(newPushUser(t, node.Info.APIURL, node.Info.APIKey, "").SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{Queue: fmt.Sprint("q", i), Settings: settings}))(t)
		}
		for _, name := range []string{"idle", "suspended", "leaving"} {
			key := regexp.MustCompile(`flk_\S+`).FindString(operate(t, node, done, "tenant create "+name))
			newPushUser(t, node.Info.APIURL, key, "").set(settings)
		}
		for _, line := range []string{
			"backup create idle/default " + backups, "namespace sleep idle/default", "tenant suspend suspended", "tenant delete leaving --grace 24h", "master-key rotate secrets",
		} {
			operate(t, node, done, line)
		}
		require.JSONEq(t, "[]", operate(t, node, done, "master-key dependents -o json"))
		require.Contains(t, operate(t, node, done, "master-key retire --force "+oldMasterKeys(t, node, "")[0]), "older backups")
		require.Contains(t, operate(t, node, done, "namespace list --tenant idle"), "asleep")
		operate(t, node, done, "tenant resume leaving")
		require.JSONEq(t, "[]", operate(t, node, done, "master-key dependents -o json"))
		operate(t, node, done, "backup restore "+backups+" idle/restored --from idle/default")
		require.Regexp(t, `missing +idle +push target restored/q`, operate(t, node, done, "master-key dependents"))
	})
}
