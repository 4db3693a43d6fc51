package e2e

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"filippo.io/age"
	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/fakeidp"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// drillIssuer is a JWT issuer URL that is never contacted, because the test configures the issuer's public keys directly.
const drillIssuer = "https://ci.example"

// A drill is the state of a disaster recovery test: the credentials, bill and audit log that must survive the loss of the cluster.
type drill struct {
	// flags holds the command-line flags of the original cluster.
	flags    []string
	provider *fakeidp.Provider
	receiver *pushReceiver

	job                      plainJob
	acme                     backedUpTenant
	key, revoked, operator   string
	aws                      *flotillav1.AWSPair
	session, operatorSession string
	// tokens are the fencing tokens of the lock, the election and the work group's partition.
	tokens     []uint64
	stopWorker func()
	// pausedGroup is the paused and limited group of a paused queue.
	pausedGroup *flotillav1.QueueGroup
	// pushSecrets are the secrets that sign push deliveries: the current secret, and the previous one, which is still in use.
	pushSecrets  []string
	month, bill  string
	audit        []*adminv1.AuditEntry
	hourlyUsage  *flotillav1.GetUsageResponse
	hourlyPeriod *flotillav1.GetUsageRequest
}

func drillFlags(nodes int) []string {
	return []string{"--allow-private-issuers", "--listen-sqs", "127.0.0.1:0", "--etcd-operators", "bootstrap", "--data-shards", "2", "--nodes", fmt.Sprint(nodes)}
}

// drillNodes is the size of the original cluster and of its first replacement. The other clusters have one node, to save time.
const drillNodes = 3

func drillCluster(t *testing.T, nodes int) *process.Process {
	t.Helper()
	return process.Dev(t, drillFlags(nodes)...)
}

func bearerClient[C any](create func(connect.HTTPClient, string, ...connect.ClientOption) C, url, credential string) C {
	return create(http.DefaultClient, url, connect.WithInterceptors(process.Bearer(credential)))
}

func ownerToken(t *testing.T, node *process.Process) string {
	t.Helper()
	return strings.TrimSpace(string(succeeds(os.ReadFile(node.Info.OperatorFile))(t)))
}

// useForAMonth creates tenants and closes a billing month. It removes tenants and namespaces in every possible way, so that the bill
// covers each case.
func (d *drill) useForAMonth(t *testing.T, node *process.Process) {
	t.Helper()
	d.acme = newBackedUpTenant(t, node, "acme")
	newBackedUpTenant(t, node, "gone")
	newBackedUpTenant(t, node, "leaving")
	d.key = regexp.MustCompile(`flk_\S+`).FindString(operate(t, node, done, "tenant create shop --plan unlimited"))
	operate(t, node, done, "namespace create --tenant shop held old incident")
	for _, namespace := range []string{"default", "old"} {
		succeeds(clientOf(t, node, d.key).Namespace(namespace).KV.Put(t.Context(), "large", make([]byte, 5000), nil))(t)
	}
	began := time.Now().UTC()
	d.month = began.Format("2006-01")
	node.Stop(t)
	<-time.After(time.Until(time.Date(began.Year(), began.Month()+1, 1, 2, 30, 0, 0, time.UTC)))
	node.Start(t, d.flags...)
	operate(t, node, done, "namespace delete --tenant shop old --yes")
	operate(t, node, done, "tenant delete leaving --grace 24h")
	operate(t, node, done, "tenant delete gone --grace 0 --yes")
	require.Eventually(t, func() bool { return node.Home.Run(t, "tenant", "get", "gone").Code == notFound }, time.Minute, 50*time.Millisecond)
}

// useEveryFeature gives the tenant "shop" each kind of credential, secret and object.
func (d *drill) useEveryFeature(t *testing.T, node *process.Process) {
	t.Helper()
	ctx, tenant := t.Context(), tenantService(node, d.key)
	d.aws = succeeds(tenant.CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{Aws: true}))(t).GetAws()
	d.revoked = succeeds(tenant.CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{}))(t).GetSecret()
	d.operator = regexp.MustCompile(`flo_\S+`).FindString(operate(t, node, done, "operator create eve --role operator"))
	person := map[string]string{"sub": "ada"}
	succeeds(tenant.SetIssuer(ctx, &flotillav1.SetIssuerRequest{Issuer: &flotillav1.Issuer{
		Name: "ci", Issuer: drillIssuer, Jwks: string(succeeds(json.Marshal(d.provider.Keys))(t)),
		Rules: []*flotillav1.IssuerRule{{Claims: person, Permissions: tenancy.FullAccess().Proto()}},
	}}))(t)
	setSSO := func(url, credential string, role *flotillav1.SSORole) {
		succeeds(bearerClient(flotillav1connect.NewSSOServiceClient, url, credential).SetSSOProvider(ctx, &flotillav1.SetSSOProviderRequest{
			ClientSecret: fakeidp.ClientSecret, Provider: &flotillav1.SSOProvider{Issuer: d.provider.URL, ClientId: "flotilla", Roles: []*flotillav1.SSORole{role}},
		}))(t)
	}
	setSSO(node.Info.APIURL, d.key, &flotillav1.SSORole{Name: "all", Claims: person, Permissions: tenancy.FullAccess().Proto()})
	setSSO(node.Info.OpsURL, ownerToken(t, node), &flotillav1.SSORole{Name: "all", Claims: person, OperatorRole: "viewer"})
	d.session, d.operatorSession = fakeidp.SignIn(t, node.Info.APIURL+"/sso/tenants/shop/"), fakeidp.SignIn(t, node.Info.OpsURL+"/sso/operators/")

	running, held := newPushUser(t, node.Info.APIURL, d.key, ""), newPushUser(t, node.Info.APIURL, d.key, "held")
	settings := &flotillav1.PushSettings{Url: d.receiver.url}
	previous := succeeds(running.SetPushTarget(ctx, &flotillav1.SetPushTargetRequest{Queue: "q", Settings: settings, SecretHeaders: map[string]string{"X-Token": "hidden"}}))(t)
	current := succeeds(running.RotatePushSecret(ctx, &flotillav1.RotatePushSecretRequest{Queue: "q"}))(t)
	d.pushSecrets = []string{current.GetSigningSecret(), previous.GetSigningSecret()}
	succeeds(running.SetPushTarget(ctx, &flotillav1.SetPushTargetRequest{Queue: "paused-later", Settings: settings}))(t)
	held.set(settings)
	succeeds(held.PausePushTarget(ctx, &flotillav1.PausePushTargetRequest{Namespace: "held", Queue: "q"}))(t)
	// A trigger enqueues a message for each key change. This queue has capacity for only one message, so the second change stays pending.
	// The backups must preserve that pending change.
	triggered := newTriggerUser(t, node, d.key, "default")
	require.NoError(t, errors.Join(triggered.Queue("changes").Set(ctx, flotilla.QueueSettings{MessagesMax: 1}), triggered.set("changes")))
	triggered.put("k/sent", "")
	triggered.put("k/unsent", "")
	operate(t, node, done, "backup fork shop/default shop/fork")

	for _, line := range []string{"queue send jobs hello", "schedule put nightly jobs --cron @daily", "config publish limits -"} {
		result := node.Home.RunWithInput(t, "42", append(strings.Fields(line), "--api-url", node.Info.APIURL, "--api-key", d.key)...)
		require.Equal(t, done, result.Code, "%s: %s", line, result.Stderr)
	}
	d.job = finishJob(t, curl{base: node.Info.APIURL, key: d.key})
	d.pausedGroup = newPushUser(t, node.Info.APIURL, d.key, "incident").holdQueue()
	d.coordinate(t, node)
	addEtcdUsers(t, node)
}

// billOf returns the bill for the closed month. A restore does not bring back the tenant named "leaving", which was pending deletion.
// billOf therefore always marks that tenant as removed, so that bills from before and after a restore are comparable.
func (d *drill) billOf(t *testing.T, node *process.Process) string {
	t.Helper()
	rows := strings.Split(strings.TrimSpace(operate(t, node, done, "tenant bill --csv --month "+d.month)), "\n")
	byTenant := make(map[string]string)
	for _, row := range rows {
		name, _, _ := strings.Cut(row, ",")
		if name == "leaving" {
			row = strings.Replace(row, ",false,", ",true,", 1)
		}
		byTenant[name] = row
	}
	return fmt.Sprint(byTenant)
}

func (d *drill) usageOf(t *testing.T, node *process.Process) *flotillav1.GetUsageResponse {
	t.Helper()
	return succeeds(tenantService(node, d.acme.key).GetUsage(t.Context(), d.hourlyPeriod))(t)
}

func auditOf(t *testing.T, node *process.Process) map[string]*adminv1.AuditEntry {
	t.Helper()
	entries := make(map[string]*adminv1.AuditEntry)
	for req := (&adminv1.ListAuditRequest{}); ; {
		page := succeeds(adminOf(t, node).ListAudit(t.Context(), req))(t)
		for _, entry := range page.GetEntries() {
			entries[entry.GetId()] = entry
		}
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return entries
		}
	}
}

// sqsStatus returns the status of a signed SQS request.
func sqsStatus(t *testing.T, node *process.Process, key *flotillav1.AWSPair) int {
	t.Helper()
	const body = `{"QueueNamePrefix":"j"}`
	request := succeeds(http.NewRequest(http.MethodPost, node.Info.SQSURLs[len(node.Info.SQSURLs)-1], strings.NewReader(body)))(t)
	request.Header.Set("Content-Type", "application/x-amz-json-1.0")
	request.Header.Set("X-Amz-Target", "AmazonSQS.ListQueues")
	sum, credentials := sha256.Sum256([]byte(body)), aws.Credentials{AccessKeyID: key.GetAccessKeyId(), SecretAccessKey: key.GetSecretAccessKey()}
	require.NoError(t, v4.NewSigner().SignHTTP(t.Context(), credentials, request, hex.EncodeToString(sum[:]), "sqs", "us-east-1", time.Now()))
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	return response.StatusCode
}

func (d *drill) checkSessions(t *testing.T, node *process.Process) error {
	t.Helper()
	_, ofTenant := clientOf(t, node, d.session).Namespace("default").KV.Get(t.Context(), "large", nil)
	_, ofOperator := bearerClient(adminv1connect.NewAdminServiceClient, node.Info.OpsURL, d.operatorSession).ListTenants(t.Context(), &adminv1.ListTenantsRequest{})
	return errors.Join(ofTenant, ofOperator)
}

// requireRecords checks the records that every cluster backup restores, such as the audit log.
func (d *drill) requireRecords(t *testing.T, node *process.Process) {
	t.Helper()
	require.Equal(t, d.bill, d.billOf(t, node))
	require.True(t, proto.Equal(d.hourlyUsage, d.usageOf(t, node)), "expected %v, got %v", d.hourlyUsage, d.usageOf(t, node))
	restored := auditOf(t, node)
	for _, entry := range d.audit {
		if entry.GetTenant() == "dev" { // this tenant's original number is already in use in the new cluster
			entry.TenantNumber = restored[entry.GetId()].GetTenantNumber()
		}
		require.True(t, proto.Equal(entry, restored[entry.GetId()]), "expected %v, got %v", entry, restored[entry.GetId()])
	}
	own := succeeds(bearerClient(flotillav1connect.NewSettingsServiceClient, node.Info.APIURL, d.key).ListAudit(t.Context(), &flotillav1.ListAuditRequest{}))(t)
	require.Contains(t, own.String(), "signed in")
	require.NotContains(t, own.String(), "acme")

	d.acme.requireThere(t, node)
	for _, credential := range []string{d.key, d.revoked, d.provider.Token(drillIssuer, "flotilla:shop", "")} {
		shop := clientOf(t, node, credential).Namespace("default")
		require.Len(t, succeeds(shop.KV.Get(t.Context(), "large", &flotilla.GetOptions{}))(t).Value, 5000)
	}
	for line, want := range map[string]string{"queue peek jobs": "hello", "schedule list": "nightly", "config get limits": "42"} {
		require.Contains(t, node.Home.Run(t, append(strings.Fields(line), "--api-url", node.Info.APIURL, "--api-key", d.key)...).Stdout, want)
	}
	succeeds(bearerClient(adminv1connect.NewAdminServiceClient, node.Info.OpsURL, d.operator).ListTenants(t.Context(), &adminv1.ListTenantsRequest{}))(t)
	require.Equal(t, "42", curl{base: node.Info.APIURL, key: d.key}.awaitJob(t, d.job).Result)
	newPushUser(t, node.Info.APIURL, d.key, "incident").requireHeld(d.pausedGroup)
	d.requireCoordination(t, node)
	requireEtcdUsers(t, node)
}

// requireSecrets checks the secrets, which an encrypted backup restores in any cluster.
func (d *drill) requireSecrets(t *testing.T, node *process.Process) {
	t.Helper()
	require.Equal(t, http.StatusOK, sqsStatus(t, node, d.aws))
	require.Equal(t, http.StatusForbidden, sqsStatus(t, node, &flotillav1.AWSPair{AccessKeyId: d.aws.GetAccessKeyId(), SecretAccessKey: "wrong"}))
	require.NoError(t, d.checkSessions(t, node))
	refreshes := d.provider.Refreshes.Load()
	succeeds(tenantService(node, d.session).CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{}))(t) // this call first refreshes the session with the provider
	require.Greater(t, d.provider.Refreshes.Load(), refreshes)
	require.NotEmpty(t, fakeidp.SignIn(t, node.Info.APIURL+"/sso/tenants/shop/"))
	require.NotEmpty(t, fakeidp.SignIn(t, node.Info.OpsURL+"/sso/operators/"))

	u := newPushUser(t, node.Info.APIURL, d.key, "")
	setBy := u.get().GetTarget().GetSetBy()
	u.requirePaused(d.receiver, pausedAsRestored)
	succeeds(u.PausePushTarget(t.Context(), &flotillav1.PausePushTargetRequest{Queue: "paused-later"}))(t)
	require.Contains(t, operate(t, node, done, "push resume-restored --dry-run"), "would be resumed")
	require.Equal(t, pausedAsRestored, u.get().GetTarget().GetPauseReason())
	triggered := newTriggerUser(t, node, d.key, "default")
	triggered.put("k/restored", "")
	require.Equal(t, triggerRestored, triggered.get("changes").PauseReason)
	require.JSONEq(t, `[{"tenant":"shop","namespace":"default","queue":"changes","trigger":"changes","resumed":true},
		{"tenant":"shop","namespace":"default","queue":"q","resumed":true}]`, node.Home.Run(t, "push", "resume-restored", "-o", "json").Stdout)
	for _, key := range []string{"k/sent", "k/unsent", "k/restored"} {
		require.Equal(t, key, triggered.next("changes").Key)
	}
	p := d.receiver.next(t)
	require.True(t, p.signedWith(d.pushSecrets[0]) && p.signedWith(d.pushSecrets[1]))
	require.Equal(t, "hidden", p.header.Get("X-Token"))
	require.Equal(t, setBy, u.get().GetTarget().GetSetBy())
	require.Contains(t, operate(t, node, done, "push resume-restored"), "no push target is paused by a restore")
	for _, namespace := range []string{"held", "fork"} {
		require.Equal(t, flotillav1.PushState_PUSH_STATE_PAUSED, newPushUser(t, node.Info.APIURL, d.key, namespace).get().GetTarget().GetState())
	}
	u.drained()
}

// packingClient forces a small cluster's backup to use the packed format, which is meant for large clusters. It also interrupts a restore
// by failing the last WriteRecords call.
type packingClient struct{ adminClient }

func newPackingClient(t *testing.T, node *process.Process) packingClient {
	t.Helper()
	return packingClient{adminOf(t, node)}
}

func (c packingClient) MarkCluster(ctx context.Context, req *adminv1.MarkClusterRequest) (*adminv1.MarkClusterResponse, error) {
	req.NamespacesMin = 1
	return c.AdminServiceClient.MarkCluster(ctx, req)
}

func (c packingClient) WriteRecords(ctx context.Context, req *adminv1.WriteRecordsRequest) (*adminv1.WriteRecordsResponse, error) {
	if req.GetLast() {
		return nil, connect.NewError(connect.CodeAborted, errors.New("interrupted"))
	}
	return c.ClusterBackupServiceClient.WriteRecords(ctx, req)
}

// TestDisasterRecoveryDrill destroys a cluster that uses every feature, and restores it from each kind of cluster backup.
func TestDisasterRecoveryDrill(t *testing.T) { runDrill(t, false) }

// TestDisasterRecoveryDrillWithRootKey encrypts the master keys with a root key, and rotates them between backups. It restores into a
// cluster that has a different root key, and into clusters that have none.
func TestDisasterRecoveryDrillWithRootKey(t *testing.T) { runDrill(t, true) }

func runDrill(t *testing.T, rootKey bool) {
	t.Helper()
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("a billing month must end, which requires the fake clock")
		}
		newFlags := func() []string {
			if !rootKey {
				return drillFlags(drillNodes)
			}
			return append(append(drillFlags(drillNodes), "--credentials-dir", t.TempDir()), rootKeyFlags(t, newRootKey())...)
		}
		d := &drill{flags: newFlags(), provider: fakeidp.New(t), receiver: newPushReceiver(t, nil)}
		old := process.Dev(t, d.flags...)
		d.useForAMonth(t, old)
		d.useEveryFeature(t, old)
		d.hourlyPeriod = &flotillav1.GetUsageRequest{StartTime: timestampAt(-24 * time.Hour), EndTime: timestampAt(-time.Hour)}
		d.bill, d.hourlyUsage = d.billOf(t, old), d.usageOf(t, old)
		for _, tenant := range []string{"acme", "gone", "leaving", "shop"} {
			require.Contains(t, d.bill, tenant+",")
		}
		require.NotZero(t, d.hourlyUsage.GetTotal().GetStoredByteSeconds())
		for _, entry := range auditOf(t, old) {
			d.audit = append(d.audit, entry)
		}

		identity := succeeds(age.GenerateX25519Identity())(t)
		keys, keyFile := backup.Keys{To: []age.Recipient{identity.Recipient()}, With: []age.Identity{identity}}, filepath.Join(t.TempDir(), "key")
		require.NoError(t, os.WriteFile(keyFile, []byte(identity.String()), 0o600))
		encrypted, packed, plain, byOperator := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
		encrypt := " --encrypt-to " + identity.Recipient().String()
		saveCluster := (&backup.Copier{Cluster: newPackingClient(t, old), Place: backup.Dir(packed), Keys: keys}).SaveCluster
		if rootKey { // the backups below are incremental, and must include the re-encrypted secrets
			operate(t, old, done, "backup create --all "+encrypted+encrypt)
			_, _, err := saveCluster(t.Context(), true)
			require.NoError(t, err)
			operate(t, old, done, "master-key rotate all --sign-now")
			operate(t, old, done, "master-key retire --force "+oldMasterKeys(t, old, "SECRETS")[0])
		}
		require.NotContains(t, operate(t, old, done, "backup create --all --incremental "+encrypted+encrypt), "missing")
		packedSet, _, err := saveCluster(t.Context(), true)
		require.NoError(t, err)
		require.NotNil(t, packedSet.Packed)
		plainOutput := operate(t, old, done, "backup create --all "+plain)
		asOperator := old.Home.With("FLOTILLA_OPERATOR_TOKEN="+d.operator).Run(t, strings.Fields("backup create --all --ops-url "+old.Info.OpsURL+" "+byOperator+encrypt)...)
		require.Equal(t, done, asOperator.Code, asOperator.Stderr)
		for _, output := range []string{plainOutput, asOperator.Stderr} {
			if rootKey {
				require.Contains(t, output, "keep the root key")
				require.NotContains(t, output, backup.OmitsAWSAccessKeys.Describe())
			} else {
				requireOmissions(t, output)
			}
		}
		require.Equal(t, !rootKey, strings.Contains(statusOutput(t, old), "cannot restore AWS access keys, or the secrets of push targets and single sign-on"))
		d.requireNoLeak(t, old, keys, plain, byOperator)
		succeeds(tenantService(old, d.key).RevokeAPIKey(t.Context(), &flotillav1.RevokeAPIKeyRequest{Id: strings.Split(d.revoked, "_")[1]}))(t)
		d.stopWorker()
		old.Kill(t)
		require.NoError(t, os.RemoveAll(old.DataDir))

		// This cluster already has master keys of its own, which must keep working.
		first := process.Dev(t, newFlags()...)
		own := newPushUser(t, first.Info.APIURL, first.Info.APIKey, "")
		ownAWS := succeeds(own.CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{Aws: true}))(t).GetAws()
		restore := "backup restore --all --yes --identity " + keyFile + " "
		output := operate(t, first, done, restore+encrypted)
		require.Contains(t, output, "are undone")
		require.Contains(t, output, "flotilla push resume-restored")
		require.NotContains(t, output, "missing")
		d.requireRecords(t, first)
		unresumed := t.TempDir()
		operate(t, first, done, "backup create --all "+unresumed+encrypt)
		d.requireSecrets(t, first)
		require.Equal(t, http.StatusOK, sqsStatus(t, first, ownAWS))
		require.Contains(t, operate(t, first, failed, restore+encrypted), "already restored")
		first.Stop(t)

		// The restored cluster is lost too, while its push targets (webhook deliveries) are still paused from the restore.
		again := drillCluster(t, 1)
		require.NotContains(t, operate(t, again, done, restore+unresumed), "missing")
		require.Equal(t, d.bill, d.billOf(t, again))
		require.Equal(t, http.StatusOK, sqsStatus(t, again, d.aws))
		require.Equal(t, http.StatusOK, sqsStatus(t, again, ownAWS))
		require.NoError(t, d.checkSessions(t, again))
		require.Regexp(t, `shop/default +q +paused, because an earlier restore`, operate(t, again, failed, "push resume-restored"))
		u := newPushUser(t, again.Info.APIURL, d.key, "")
		require.NoError(t, u.resume())
		u.send("again")
		require.True(t, d.receiver.next(t).signedWith(d.pushSecrets[0]))
		u.drained()
		again.Stop(t)

		second := drillCluster(t, 1)
		interrupted := &backup.Copier{Cluster: newPackingClient(t, second), Place: backup.Dir(packed), Keys: keys}
		records := succeeds(interrupted.PlanRecords(t.Context(), packedSet, false))(t)
		succeeds(interrupted.RestoreOperators(t.Context(), packedSet))(t)
		require.NoError(t, interrupted.BeginRecords(t.Context(), records))
		plans, _, err := interrupted.PlanCluster(t.Context(), packedSet, false)
		require.NoError(t, err)
		require.NoError(t, interrupted.RestoreTenants(t.Context(), plans, func(backup.RestoredTenant) {}))
		require.ErrorContains(t, interrupted.RestoreRecords(t.Context(), records), "interrupted")
		require.Contains(t, operate(t, second, done, restore+packed), "skipping 4 tenants")
		d.requireRecords(t, second)
		d.requireSecrets(t, second)
		second.Stop(t)

		third := drillCluster(t, 1)
		output = operate(t, third, done, "backup restore --all --yes "+plain)
		requireOmissions(t, output)
		require.Contains(t, output, "except as AWS access keys")
		operate(t, third, done, "backup create --all "+plain)
		require.Regexp(t, `tenants, the cluster that you are restoring into\)\n.*, 4 tenants\)\n`, operate(t, third, usage, "backup restore --all "+plain))
		d.requireRecords(t, third)
		require.Equal(t, http.StatusForbidden, sqsStatus(t, third, d.aws))
		require.Error(t, d.checkSessions(t, third))
		require.Empty(t, fakeidp.SignIn(t, third.Info.APIURL+"/sso/tenants/shop/"))
		require.Contains(t, operate(t, third, failed, "push resume-restored shop"), "its secrets were not restored")
		succeeds(newPushUser(t, third.Info.APIURL, d.key, "").SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{
			Queue: "q", Settings: &flotillav1.PushSettings{Url: d.receiver.url}, SigningSecret: d.pushSecrets[0],
		}))(t)
		require.Regexp(t, `shop/default +q +resumed`, operate(t, third, failed, "push resume-restored shop"))
		if rootKey {
			third.Stop(t)
			d.restoreWithRootKey(t, succeeds(filepath.Glob(filepath.Join(plain, "_cluster.*")))(t)[0])
		}
	})
}

// restoreWithRootKey restores an unencrypted backup, whose master keys the root key protects. One cluster has that key from the start, and
// another one gets it after a first restore.
func (d *drill) restoreWithRootKey(t *testing.T, location string) {
	t.Helper()
	restore, keyFlags := "backup restore --all --yes "+location, d.flags[len(d.flags)-2:]
	for _, late := range []bool{false, true} {
		flags := append(drillFlags(1), "--credentials-dir", t.TempDir())
		var node *process.Process
		if late {
			node = process.Dev(t, flags...)
			require.Contains(t, operate(t, node, done, restore), "The secrets in this backup require the root key")
			require.Equal(t, http.StatusForbidden, sqsStatus(t, node, d.aws))
			node.Stop(t)
			node.Start(t, append(flags, keyFlags...)...)
		} else {
			node = process.Dev(t, append(flags, keyFlags...)...)
		}
		require.NotContains(t, operate(t, node, done, restore), backup.OmitsPushSecrets.Describe())
		require.Equal(t, http.StatusOK, sqsStatus(t, node, d.aws))
		require.NotEmpty(t, fakeidp.SignIn(t, node.Info.APIURL+"/sso/tenants/shop/"))
		require.Contains(t, operate(t, node, done, "push resume-restored --dry-run"), "would be resumed")
		require.Contains(t, operate(t, node, failed, restore), "already restored")
		node.Stop(t)
	}
}

func timestampAt(fromNow time.Duration) *timestamppb.Timestamp {
	return timestamppb.New(time.Now().Add(fromNow))
}

// requireOmissions checks that a command reports the secrets as missing from the backup, and does not report anything that was
// backed up.
func requireOmissions(t *testing.T, output string) {
	t.Helper()
	for _, o := range []backup.Omission{backup.OmitsAWSAccessKeys, backup.OmitsPushSecrets, backup.OmitsSSOSecrets, backup.OmitsSessions} {
		require.Contains(t, output, "\n  - "+o.Describe()+"\n")
	}
	for _, o := range []backup.Omission{backup.OmitsAuditLog, backup.OmitsUsage} {
		require.NotContains(t, output, "- "+o.Describe())
	}
}

// requireNoLeak checks that only an operator with the owner role can export the master keys and sessions. These secrets must not appear
// in the log or in the given backup locations.
func (d *drill) requireNoLeak(t *testing.T, node *process.Process, keys backup.Keys, locations ...string) {
	t.Helper()
	operator := bearerClient(adminv1connect.NewClusterBackupServiceClient, node.Info.OpsURL, d.operator)
	_, err := operator.ExportCluster(t.Context(), &adminv1.ExportClusterRequest{Secrets: true})
	require.Equal(t, connect.CodePermissionDenied, connect.CodeOf(err))
	_, err = operator.ReadRecords(t.Context(), &adminv1.ReadRecordsRequest{Sessions: true})
	require.Equal(t, connect.CodePermissionDenied, connect.CodeOf(err))

	var state internalv1.ClusterBackupState
	require.NoError(t, proto.Unmarshal(succeeds(newPackingClient(t, node).ExportCluster(t.Context(), &adminv1.ExportClusterRequest{Secrets: true}))(t).GetState(), &state))
	secrets := append([]string{
		string(state.GetPairKeys()[0].GetKey()), string(state.GetSecretsKeys()[0].GetKey()), "sessions/shop/",
		fakeidp.ClientSecret, fakeidp.RefreshToken, d.aws.GetSecretAccessKey(),
	}, d.pushSecrets...)
	var written strings.Builder
	written.WriteString(node.Output())
	for _, location := range locations {
		for _, b := range succeeds(backup.List(t.Context(), backup.Dir(location)))(t) {
			written.WriteString(string(b.State))
			for rows, err := range b.Rows(t.Context(), backup.Dir(location), keys, 1<<20) {
				require.NoError(t, err)
				written.WriteString(string(rows))
			}
		}
	}
	require.True(t, strings.Contains(written.String(), "usage/#"), "the records were searched") //nolint:testifylint // Contains would print the backups
	for i, secret := range secrets {
		require.Equal(t, -1, strings.Index(written.String(), secret), "secret %d", i)
	}
}
