package e2e

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/data/backup"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	pausedWarning = "warning: push targets are paused"

	pausedAsRevoked  = flotillav1.PushPauseReason_PUSH_PAUSE_REASON_CREDENTIAL_REVOKED
	pausedAsRestored = flotillav1.PushPauseReason_PUSH_PAUSE_REASON_RESTORED
)

// requirePaused sends a message, and requires that it is not delivered.
func (u *pushUser) requirePaused(r *pushReceiver, reason flotillav1.PushPauseReason) {
	u.t.Helper()
	require.Equal(u.t, reason, u.get().GetTarget().GetPauseReason())
	u.send("held")
	r.quiet(u.t)
}

// requireResumes resumes the push target, and returns the delivery of the message that requirePaused sent.
func (u *pushUser) requireResumes(r *pushReceiver) *pushed {
	u.t.Helper()
	require.NoError(u.t, u.resume())
	p := r.next(u.t)
	require.Equal(u.t, []any{"held", uint32(1)}, []any{p.Body, p.Attempt})
	u.drained()
	return p
}

func TestPushIsPausedWhenItsCredentialBecomesInvalid(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		r, u := newPushReceiver(t, nil), newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		setWith := func(credential string) {
			newPushUser(t, dev.Info.APIURL, credential, "").set(&flotillav1.PushSettings{Url: r.url})
			u.send("m")
			r.next(t)
		}
		setWith(succeeds(u.CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{ExpireTime: timestamppb.New(time.Now().Add(3 * time.Second))}))(t).GetSecret())
		r.quiet(t)
		u.requirePaused(r, pausedAsRevoked)
		u.requireResumes(r)

		public, private, err := ed25519.GenerateKey(rand.Reader)
		require.NoError(t, err)
		jwks := succeeds(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: public, KeyID: "one"}}}))(t)
		succeeds(u.SetIssuer(t.Context(), &flotillav1.SetIssuerRequest{Issuer: &flotillav1.Issuer{
			Name: "ci", Issuer: "https://ci.example", Jwks: string(jwks),
			Rules: []*flotillav1.IssuerRule{{Claims: map[string]string{"sub": "deploy"}, Permissions: tenancy.FullAccess().Proto()}},
		}}))(t)
		token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{
			"iss": "https://ci.example", "aud": "flotilla:dev", "sub": "deploy", "exp": time.Now().Add(time.Hour).Unix(),
		})
		token.Header["kid"] = "one"
		setWith(succeeds(token.SignedString(private))(t))
		succeeds(u.DeleteIssuer(t.Context(), &flotillav1.DeleteIssuerRequest{Name: "ci"}))(t)
		r.quiet(t)
		u.requirePaused(r, pausedAsRevoked)
		u.requireResumes(r)
	})
}

func TestPushDeliveryIsPausedAfterANamespaceIsRewound(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		r, u := newPushReceiver(t, nil), newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		u.send("m")
		require.NotContains(t, operate(t, dev, done, "backup fork dev/default dev/fork"), pausedWarning)
		secret := u.set(&flotillav1.PushSettings{Url: r.url})
		r.next(t)
		u.drained()
		operate(t, dev, done, "backup create dev/default backups")
		revision := planeOf(t, dev, dev, "dev/default", dev.Info.APIKey).put("key", "", 0)
		for _, source := range []string{fmt.Sprint("--revision ", revision), "backups --again"} {
			require.Contains(t, operate(t, dev, done, "backup rewind dev/default "+source), pausedWarning)
			u.requirePaused(r, pausedAsRestored)
			require.True(t, u.requireResumes(r).signedWith(secret))
		}
	})
}

func TestPushIsPausedAfterARestoreOrMoveToAnotherCluster(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		east, west, spare := process.Dev(t), process.Dev(t), process.Dev(t)
		key := regexp.MustCompile(`flk_\S+`).FindString(operate(t, east, done, "tenant create acme"))
		r, u := newPushReceiver(t, nil), newPushUser(t, east.Info.APIURL, key, "")
		settings, backups := &flotillav1.PushSettings{Url: r.url}, t.TempDir()
		secret := u.set(settings)
		operate(t, east, done, "backup create --all "+backups)
		require.Contains(t, operate(t, spare, done, "backup restore --all --yes "+backups), pausedWarning)

		declined := &backup.Move{Tenant: "acme", Namespace: "default", From: adminOf(t, east), To: adminOf(t, west), Warn: errors.New}
		_, err := declined.Run(t.Context())
		require.ErrorContains(t, err, "acme/default has push targets")
		u.send("not moved")
		r.next(t)
		u.drained()
		move := fmt.Sprintf("namespace move acme/default --to-ops-url %s --to-operator-token-file %s", west.Info.OpsURL, filepath.Join(west.DataDir, "operator.token"))
		require.Contains(t, operate(t, east, done, move), pausedWarning)

		for _, other := range []*process.Process{west, spare} {
			copied := newPushUser(t, other.Info.APIURL, key, "")
			require.Equal(t, connect.CodeFailedPrecondition, connect.CodeOf(copied.resume()))
			scraper := curlOf(other)
			scraper.key = key
			require.Regexp(t, `push_target_down\{.*\} 1`, scraper.get(t, "/v1/metrics").ok(t).body)
			succeeds(copied.SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{Queue: "q", Settings: settings, SigningSecret: secret}))(t)
			copied.requirePaused(r, pausedAsRestored)
			require.True(t, copied.requireResumes(r).signedWith(secret))
			require.Regexp(t, `push_target_down\{.*\} 0`, scraper.get(t, "/v1/metrics").ok(t).body)
		}
	})
}

func TestBulkResumeAfterATenantRestoreCoversMoreThanOnePageOfPushTargets(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev, backups := process.Dev(t), t.TempDir()
		key := regexp.MustCompile(`flk_\S+`).FindString(operate(t, dev, done, "tenant create acme --plan unlimited"))
		operate(t, dev, done, "namespace create --tenant acme second")
		r, u := newPushReceiver(t, nil), newPushUser(t, dev.Info.APIURL, key, "second")
		const many = 105 // more than a page
		for i := range many {
			succeeds(u.SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{Queue: fmt.Sprint("q", i), Settings: &flotillav1.PushSettings{Url: r.url}}))(t)
		}
		secret := u.set(&flotillav1.PushSettings{Url: r.url})
		require.Contains(t, operate(t, dev, done, "backup create acme "+backups), backup.OmitsPushSecrets.Describe())
		operate(t, dev, done, "tenant delete acme --grace 0 --yes")
		require.Eventually(t, func() bool { return dev.Home.Run(t, "tenant", "get", "acme").Code == notFound }, time.Minute, 50*time.Millisecond)
		require.NotContains(t, operate(t, dev, done, "backup restore "+backups+" acme"), "missing", "this cluster has the keys")
		require.Contains(t, operate(t, dev, done, "backup restore "+backups+" copy --from acme --api-keys new"), backup.OmitsPushSecrets.Describe())

		require.Equal(t, many+1, strings.Count(operate(t, dev, done, "push resume-restored acme --dry-run"), "would be resumed"))
		output := operate(t, dev, failed, "push resume-restored")
		require.Len(t, regexp.MustCompile(`(?m)^acme/.* resumed$`).FindAllString(output, -1), many+1)
		require.Equal(t, many+1, strings.Count(output, "its secrets were not restored"), "the copy stays paused")
		u.send("m")
		require.True(t, r.next(t).signedWith(secret))
		operate(t, dev, notFound, "push resume-restored nobody")
	})
}

func TestInFlightPushRequestsFinishAfterTheTenantIsSuspended(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev, release := process.Dev(t), make(chan struct{})
		r, u := newPushReceiver(t, untilReleased(release)), newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		succeeds(u.SetQueue(t.Context(), &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{Visibility: durationpb.New(3 * time.Second)}}))(t)
		u.set(&flotillav1.PushSettings{Url: r.url})
		u.send("m")
		r.next(t)
		operate(t, dev, done, "tenant suspend dev")
		r.quiet(t)
		close(release)
		r.quiet(t)
		operate(t, dev, done, "tenant resume dev")
		require.EqualValues(t, 1, u.drained().GetDelivered())
	})
}
