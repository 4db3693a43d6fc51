package isolation

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

func operatorToken(t *testing.T, credential string) string {
	t.Helper()
	made, err := admin(credential).ExchangeToken(t.Context(), &adminv1.ExchangeTokenRequest{})
	require.NoError(t, err)
	require.WithinDuration(t, time.Now().Add(auth.TokenTTLMax), made.GetExpireTime().AsTime(), time.Minute)
	return made.GetToken()
}

// An operator token is read-only, even for an operator with the owner role. It cannot be used to obtain another token, and is invalid on
// tenant ports.
func TestOperatorTokenIsReadOnly(t *testing.T) {
	t.Parallel()
	token, table := operatorToken(t, shared.owner), walkAdmin()
	protocol := protocolsOf1(shared.node.OpsURL(), "")[0]
	for _, method := range methodsOf("flotilla.admin.v1") {
		name := string(method.Parent().Name()) + "." + string(method.Name())
		got := protocol.call(t.Context(), method, token, &emptypb.Empty{}).verdict()
		require.NotEqual(t, unauthenticated, got, name)
		require.Equal(t, table[name] > signin.RoleViewer || name == "AdminService.ExchangeToken", got == denied, name)
	}
	_, err := as(token).auth.WhoAmI(t.Context(), &flotillav1.WhoAmIRequest{})
	require.Equal(t, unauthenticated, answer{err: err}.verdict())
}

// TestOperatorTokenIsRejectedOnceItExpiresOrItsCredentialIsDeleted checks that a token becomes invalid when it expires or when its parent
// credential is deleted. Creating a new credential with the same name must not make the token valid again.
func TestOperatorTokenIsRejectedOnceItExpiresOrItsCredentialIsDeleted(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	verdictOf := func(token string) verdict {
		_, err := admin(token).GetPlacement(ctx, &adminv1.GetPlacementRequest{})
		return answer{err: err}.verdict()
	}
	made, err := admin(shared.owner).CreateOperator(ctx, &adminv1.CreateOperatorRequest{Operator: &adminv1.Operator{Name: "looker", Role: signin.RoleViewer}})
	require.NoError(t, err)
	token := operatorToken(t, made.GetSecret())
	require.Equal(t, served, verdictOf(token))

	var cluster string
	require.NoError(t, statusOf(t, func(s *nodeStatus) { cluster = s.ClusterID }))
	key, err := shared.node.Catalog().SigningKey(ctx)
	require.NoError(t, err)
	claims := auth.OperatorClaims{Name: "looker", Created: made.GetOperator().GetCreateTime().AsTime()}
	for ago, want := range map[time.Duration]verdict{time.Minute: served, auth.TokenTTLMax + time.Minute: unauthenticated} {
		signed, _, err := auth.SignOperatorToken(key.TokenKey, intercept.TokenIssuer(cluster), claims, time.Now().Add(-ago))
		require.NoError(t, err)
		require.Equal(t, want, verdictOf(signed), ago)
	}

	_, err = admin(shared.owner).DeleteOperator(ctx, &adminv1.DeleteOperatorRequest{Name: "looker"})
	require.NoError(t, err)
	require.Eventually(t, func() bool { return verdictOf(token) != served }, time.Minute, 10*time.Millisecond)
	again := newOperator(t, "looker", signin.RoleOwner)
	require.Eventually(t, func() bool { return verdictOf(again) == served }, time.Minute, 10*time.Millisecond)
	require.NotEqual(t, served, verdictOf(token))
}

// TestWhoAmIReportsThePermissionsOfTheTokenInsteadOfItsAPIKey checks that a token's own permissions are reported, not those of its API key.
func TestWhoAmIReportsThePermissionsOfTheTokenInsteadOfItsAPIKey(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	me, err := as(a.key).auth.WhoAmI(t.Context(), &flotillav1.WhoAmIRequest{})
	require.NoError(t, err)
	require.Equal(t, []string{a.name, "key:" + a.name + "/" + a.id()}, []string{me.GetTenant(), me.GetActor()})
	require.Nil(t, me.GetExpireTime())
	allowed, err := tenancy.ParsePermissions(me.GetPermissions())
	require.NoError(t, err)
	require.True(t, tenancy.FullAccess().Within(allowed))

	little := tenancy.Permissions{{Actions: read | tenancy.ActionInspect, Namespace: "default", Prefix: []byte("app/")}}
	me, err = as(exchange(t, a.key, &flotillav1.ExchangeTokenRequest{Permissions: little.Proto()})).auth.WhoAmI(t.Context(), &flotillav1.WhoAmIRequest{})
	require.NoError(t, err)
	allowed, err = tenancy.ParsePermissions(me.GetPermissions())
	require.NoError(t, err)
	require.Equal(t, little, allowed)
	require.NotNil(t, me.GetExpireTime())
}

// The `inspect` permission covers locks, queues and work groups. An API key needs access to all three to obtain a token with that
// permission.
func TestTokenGetsInspectPermissionOnlyIfItsKeyCoversLocksQueuesAndWorkGroups(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	asked := &flotillav1.ExchangeTokenRequest{Permissions: tenancy.Permissions{{Actions: tenancy.ActionInspect}}.Proto()}
	for _, lacks := range []tenancy.Action{lock, tenancy.ActionQueueSend, tenancy.ActionQueueReceive, tenancy.ActionWorkGroup} {
		_, err := as(a.allow(t, tenancy.Permission{Actions: tenancy.AllActions &^ lacks})).auth.ExchangeToken(t.Context(), asked)
		require.Equal(t, denied, answer{err: err}.verdict(), lacks)
	}
}

// A schedule contains a message for its target queue, so inspecting the schedule requires access to that queue.
func TestInspectingAScheduleRequiresAccessToItsQueue(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	protocol := protocolsOf1(shared.node.APIURL(), "")[0]
	put, _ := methodNamed("ScheduleService.PutSchedule")
	get, _ := methodNamed("ScheduleService.GetSchedule")
	looker := a.allow(t, tenancy.Permission{Actions: tenancy.ActionInspect, Prefix: []byte("app.")})
	for queue, want := range map[string]verdict{"app.q": served, "other": denied} {
		requireVerdict(t, served, protocol, put, "the owner", a.key, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
			Name: "app.s", When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Hour)}, Queue: queue,
		}})
		requireVerdict(t, want, protocol, get, "inspect, with the queue "+queue, looker, &flotillav1.GetScheduleRequest{Name: "app.s"})
	}
}
