package registry_test

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/proceduretest"
	"github.com/flotillakv/flotilla/tenancy"
)

func instance(id string) *flotillav1.Instance {
	return &flotillav1.Instance{Service: "orders", Id: id, Address: "10.0.0.7", Port: 80}
}

func register(t proceduretest.T, n *proceduretest.Namespace, id string, lease int64) uint64 {
	t.Helper()
	return proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, &flotillav1.RegisterInstanceRequest{Instance: instance(id), Lease: lease}).GetToken()
}

func resolve(t proceduretest.T, n *proceduretest.Namespace) *flotillav1.ResolveServiceResponse {
	t.Helper()
	return proceduretest.Must[*flotillav1.ResolveServiceResponse](t, n, &flotillav1.ResolveServiceRequest{Service: "orders"})
}

// listed is a helper that formats the IDs of the resolved instances. "?" marks an instance that is still listed although its lease has
// ended.
func listed(t proceduretest.T, n *proceduretest.Namespace) string {
	t.Helper()
	var ids []string
	for _, i := range resolve(t, n).GetInstances() {
		id := i.GetId()
		if i.GetDoubtful() {
			id += "?"
		}
		ids = append(ids, id)
	}
	return strings.Join(ids, " ")
}

func TestInstancesAreRemovedWhenTheirLeasesEnd(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	register(t, n, "a", 1)
	register(t, n, "b", 2)
	got := resolve(t, n).GetInstances()[0]
	require.Equal(t, "orders a 10.0.0.7 80 100 HEALTH_PASSING 1",
		fmt.Sprint(got.GetService(), " ", got.GetId(), " ", got.GetAddress(), " ", got.GetPort(), " ", got.GetWeight(), " ", got.GetHealth(), " ", got.GetLease()))
	known := resolve(t, n).GetVersion()
	waiting := &flotillav1.ResolveServiceRequest{Service: "orders", KnownVersion: &known}
	require.False(t, n.Ready(t, waiting))
	n.EndLease(t, 1)
	require.Contains(t, n.Signals, "\x01orders")
	require.True(t, n.Ready(t, waiting))
	require.Equal(t, "b", listed(t, n))

	// An instance that restarts under the same ID is not removed when its old lease ends.
	register(t, n, "b", 3)
	n.EndLease(t, 2)
	require.Equal(t, "b", listed(t, n))
	n.EndLease(t, 3)
	require.Zero(t, resolve(t, n).GetVersion())
	require.Empty(t, n.Rows)
	require.Empty(t, n.Attached)
}

func TestLateRequestsDoNotRestoreDeregisteredInstances(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	token := register(t, n, "a", 1)
	moved := instance("a")
	moved.Address = "10.0.0.8"
	change := &flotillav1.RegisterInstanceRequest{Instance: moved, Lease: 1, Token: token}
	require.Equal(t, token, proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, change).GetToken())
	require.Equal(t, "10.0.0.8", resolve(t, n).GetInstances()[0].GetAddress())
	since := resolve(t, n).GetInstances()[0].GetSince().AsTime()
	require.EqualValues(t, 12_345, since.UnixMilli())

	gone := &flotillav1.DeregisterInstanceRequest{Service: "orders", Id: "a", Token: token}
	require.True(t, proceduretest.Must[*flotillav1.DeregisterInstanceResponse](t, n, gone).GetDeregistered())
	require.False(t, proceduretest.Must[*flotillav1.DeregisterInstanceResponse](t, n, gone).GetDeregistered())
	_, err := n.Do(t, change)
	require.ErrorIs(t, err, registry.ErrNoInstance)
	_, err = n.Do(t, &flotillav1.SetHealthRequest{Service: "orders", Id: "a"})
	require.ErrorIs(t, err, registry.ErrNoInstance, "a removed instance cannot set its health")

	// A process that registers again after losing its lease must not displace another process that has since taken its ID.
	again := &flotillav1.RegisterInstanceRequest{Instance: instance("a"), Lease: 2, FormerToken: token}
	proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, again)
	other := register(t, n, "a", 3)
	_, err = n.Do(t, again)
	require.ErrorIs(t, err, registry.ErrTaken)
	require.False(t, proceduretest.Must[*flotillav1.DeregisterInstanceResponse](t, n, gone).GetDeregistered())
	_, err = n.Do(t, &flotillav1.SetHealthRequest{Service: "orders", Id: "a", Token: token})
	require.ErrorIs(t, err, registry.ErrNoInstance)
	proceduretest.Must[*flotillav1.SetHealthResponse](t, n, &flotillav1.SetHealthRequest{Service: "orders", Id: "a", Token: other})
}

// When a registration ends for any reason, blocked AwaitInstance calls wake up and report whether it was replaced.
func TestEndOfARegistrationWakesWaiters(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	ended := func(token uint64) string {
		t.Helper()
		req := &flotillav1.AwaitInstanceRequest{Service: "orders", Id: "a", Token: token}
		answer := proceduretest.Must[*flotillav1.AwaitInstanceResponse](t, n, req)
		require.Equal(t, answer.GetEnded(), n.Ready(t, req))
		return fmt.Sprint(answer.GetEnded(), " ", answer.GetReplaced())
	}

	told := func(token uint64) {
		t.Helper()
		require.Contains(t, n.Signals, string(binary.BigEndian.AppendUint64([]byte("orders\xffa\xff"), token)))
	}
	for _, keeps := range []uint32{0, 99} {
		// Run once for a service that removes instances when their leases end, and once for a service that keeps them.
		proceduretest.Must[*flotillav1.SetServiceResponse](t, n, &flotillav1.SetServiceRequest{
			Service: "orders", Settings: &flotillav1.ServiceSettings{KeepPercent: keeps},
		})
		token := register(t, n, "a", 1)
		proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, &flotillav1.RegisterInstanceRequest{Instance: instance("a"), Lease: 1, Token: token})
		require.Equal(t, "false false", ended(token), "an update does not end the registration")
		other := register(t, n, "a", 2)
		told(token)
		require.Equal(t, "true true", ended(token))
		require.Equal(t, "false false", ended(other))
		n.EndLease(t, 2)
		told(other)
		require.Equal(t, "true false", ended(other))
		require.Equal(t, "true false", ended(token))
		token = register(t, n, "a", 3)
		proceduretest.Must[*flotillav1.DeregisterInstanceResponse](t, n, &flotillav1.DeregisterInstanceRequest{Service: "orders", Id: "a"})
		told(token)
		require.Equal(t, "true false", ended(token))
	}
}

func TestResolvingAServiceFiltersItsInstances(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	for i, zone := range []string{"eu", "eu", "us"} {
		one := instance(string(rune('a' + i)))
		one.Zone, one.Metadata = zone, map[string]string{"shard": fmt.Sprint(i % 2)}
		proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, &flotillav1.RegisterInstanceRequest{Instance: one, Lease: 1})
	}

	ill := &flotillav1.SetHealthRequest{Service: "orders", Id: "b", Health: flotillav1.Health_HEALTH_CRITICAL, Note: "no disk"}
	proceduretest.Must[*flotillav1.SetHealthResponse](t, n, ill)
	version := resolve(t, n).GetVersion()
	proceduretest.Must[*flotillav1.SetHealthResponse](t, n, ill)
	require.Equal(t, version, resolve(t, n).GetVersion(), "nothing has changed")

	for want, req := range map[string]*flotillav1.ResolveServiceRequest{
		"abc": {}, "ac": {Healthy: true}, "ab": {Zone: "eu"}, "a": {Zone: "eu", Healthy: true}, "b": {Metadata: map[string]string{"shard": "1"}}, "": {Metadata: map[string]string{"none": ""}},
	} {
		req.Service = "orders"
		ids := ""
		for _, i := range proceduretest.Must[*flotillav1.ResolveServiceResponse](t, n, req).GetInstances() {
			ids += i.GetId()
		}
		require.Equal(t, want, ids)
	}

	services := proceduretest.Must[*flotillav1.ListServicesResponse](t, n, &flotillav1.ListServicesRequest{Prefix: "ord"}).GetServices()
	require.Len(t, services, 1)
	require.EqualValues(t, 3, services[0].GetInstances())
	require.EqualValues(t, 2, services[0].GetHealthy())
}

// If the leases of too many instances expire at once, a network failure is the likely cause. The instances therefore stay listed,
// with their Doubtful flag set.
func TestInstancesStayListedAfterAMassExpiry(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	proceduretest.Must[*flotillav1.SetServiceResponse](t, n, &flotillav1.SetServiceRequest{
		Service: "orders", Settings: &flotillav1.ServiceSettings{KeepPercent: 50, KeepFor: durationpb.New(5 * time.Minute)},
	})
	for i, id := range []string{"a", "b", "c", "d"} {
		register(t, n, id, int64(i+1))
	}
	n.EndLease(t, 1)
	require.Equal(t, "b c d", listed(t, n))
	n.Pass(t, 59_000)
	n.EndLease(t, 2)
	require.Equal(t, "c d", listed(t, n), "exactly half does not exceed keep_percent")
	n.EndLease(t, 3)
	require.Equal(t, "a? b? c? d", listed(t, n), "the lease of a ended within the same minute")
	info := proceduretest.Must[*flotillav1.ListServicesResponse](t, n, &flotillav1.ListServicesRequest{}).GetServices()[0]
	require.EqualValues(t, 4, info.GetInstances())
	n.Pass(t, 2*60_000)
	require.Equal(t, "a? b? c? d", listed(t, n))
	register(t, n, "a", 5)
	require.Equal(t, "a d", listed(t, n), "enough instances are back, so the others count as dead")
	n.Pass(t, 60_000)
	require.Empty(t, n.Timers)

	n.EndLease(t, 5)
	n.EndLease(t, 4)
	require.Equal(t, "a? d?", listed(t, n))
	n.Pass(t, 5*60_000+1)
	require.Empty(t, listed(t, n), "keep_for has passed")
	require.Len(t, n.Rows, 1, "only the settings remain")
	proceduretest.Must[*flotillav1.SetServiceResponse](t, n, &flotillav1.SetServiceRequest{Service: "orders"})
	require.Empty(t, n.Rows)
}

func TestBadRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	with := func(change func(*flotillav1.Instance)) proto.Message {
		i := instance("a")
		change(i)
		return &flotillav1.RegisterInstanceRequest{Instance: i, Lease: 1}
	}

	large := strings.Repeat("x", 5000)
	for want, req := range map[string]proto.Message{
		"instance: must be set":                            &flotillav1.RegisterInstanceRequest{Lease: 1},
		"lease: must be a lease ID":                        &flotillav1.RegisterInstanceRequest{Instance: instance("a")},
		"instance.address: must be set":                    with(func(i *flotillav1.Instance) { i.Address = "" }),
		"instance.address: must have no port":              with(func(i *flotillav1.Instance) { i.Address = "10.0.0.7:80" }),
		"instance.address: must be an IP address":          with(func(i *flotillav1.Instance) { i.Address = "http://orders" }),
		"contains colons, but is not a valid IP address":   with(func(i *flotillav1.Instance) { i.Address = "2001:db8::x" }),
		"address: is not a valid IP address":               with(func(i *flotillav1.Instance) { i.Address = "10.0.0.256" }),
		"%eth0 is a local interface":                       with(func(i *flotillav1.Instance) { i.Address = "fe80::1%eth0" }),
		"must be a host name with labels of 1 to 63 bytes": with(func(i *flotillav1.Instance) { i.Address = strings.Repeat("x", 64) + ".example" }),
		"must be a host name of up to 253 bytes":           with(func(i *flotillav1.Instance) { i.Address = strings.Repeat("x.", 126) + "xx" }),
		"underscores: it has 'ü'":                          with(func(i *flotillav1.Instance) { i.Address = "bücher.example" }),
		"underscores: it has '\\x00'":                      with(func(i *flotillav1.Instance) { i.Address = "a\x00b" }),
		"instance.service: must be a DNS name":             with(func(i *flotillav1.Instance) { i.Service = "Orders" }),
		"with labels of 1 to 63 bytes that":                with(func(i *flotillav1.Instance) { i.Service = "orders..eu" }),
		"instance.id: must have":                           with(func(i *flotillav1.Instance) { i.Id = "" }),
		"instance.port: must be":                           with(func(i *flotillav1.Instance) { i.Port = 65536 }),
		"instance.weight: must be":                         with(func(i *flotillav1.Instance) { i.Weight = 1001 }),
		"instance.health: has the unknown value 9":         with(func(i *flotillav1.Instance) { i.Health = 9 }),
		"more than the limit instance_bytes_max":           with(func(i *flotillav1.Instance) { i.Metadata = map[string]string{"a": large} }),
		"service: must be a DNS name":                      &flotillav1.ResolveServiceRequest{Service: "a b"},
		"wait: must be 0 s to 3600 s":                      &flotillav1.ResolveServiceRequest{Service: "a", Wait: durationpb.New(2 * time.Hour)},
		"settings.keep_percent: must be":                   &flotillav1.SetServiceRequest{Service: "a", Settings: &flotillav1.ServiceSettings{KeepPercent: 100}},
		"settings.keep_for: must be":                       &flotillav1.SetServiceRequest{Service: "a", Settings: &flotillav1.ServiceSettings{KeepPercent: 1, KeepFor: durationpb.New(time.Second)}},
		"note: must be at most 1024 bytes":                 &flotillav1.SetHealthRequest{Service: "a", Id: "a", Note: large},
		"token: must be the registration's token":          &flotillav1.AwaitInstanceRequest{Service: "a", Id: "a"},
		"wait: must be 0 s to 3600 s: repeat":              &flotillav1.AwaitInstanceRequest{Service: "a", Id: "a", Token: 1, Wait: durationpb.New(2 * time.Hour)},
		"limit: must be":                                   &flotillav1.ListServicesRequest{Limit: 1001},
		mvcc.ErrLeaseNotFound.Error():                      &flotillav1.RegisterInstanceRequest{Instance: instance("a"), Lease: 11},
		"former_token: cannot be combined with token":      &flotillav1.RegisterInstanceRequest{Instance: instance("a"), Lease: 1, Token: 1, FormerToken: 1},
	} {
		n := proceduretest.New(registry.ID)
		_, err := n.Do(t, req)
		require.ErrorContains(t, err, want)
		require.True(t, mvcc.IsRefusal(err), "%v", err)
		require.Empty(t, n.Rows)
		require.Empty(t, n.Attached)
	}
}

// Any address that a resolver can look up can be registered.
func TestAllKindsOfAddressCanBeRegistered(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	for _, address := range []string{
		"10.0.0.7", "2001:db8::1", "::ffff:10.0.0.7", "localhost", "DB1.Example.com", "db1.example.com.", "my_db-1", "xn--bcher-kva.example", "3f2a9c", "482913746501",
		strings.Repeat("x.", 126) + "x", strings.Repeat("x.", 126) + "x.",
	} {
		one := instance("a")
		one.Address = address
		proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, &flotillav1.RegisterInstanceRequest{Instance: one, Lease: 1})
		require.Equal(t, address, resolve(t, n).GetInstances()[0].GetAddress())
	}
}

// An instance that is at the size limit can still register again with its health note, if SetHealth has accepted that note.
func TestHealthNoteDoesNotCountTowardTheInstanceSizeLimit(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	one := instance("a")
	one.Metadata = map[string]string{"a": ""}
	one.Metadata["a"] = strings.Repeat("x", 4<<10-proto.Size(one)-2) // the length prefixes grow by two bytes
	req := &flotillav1.RegisterInstanceRequest{Instance: one, Lease: 1}
	require.Equal(t, 4<<10, proto.Size(one))
	proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, req)
	one.Health, one.HealthNote = flotillav1.Health_HEALTH_CRITICAL, strings.Repeat("x", 1<<10)
	proceduretest.Must[*flotillav1.SetHealthResponse](t, n, &flotillav1.SetHealthRequest{Service: "orders", Id: "a", Health: one.GetHealth(), Note: one.GetHealthNote()})
	proceduretest.Must[*flotillav1.RegisterInstanceResponse](t, n, req)
	require.Equal(t, one.GetHealthNote(), resolve(t, n).GetInstances()[0].GetHealthNote())
}

// A service's size is limited, so that all of its instances fit in one response.
func TestAllInstancesOfAServiceFitInOneResponse(t *testing.T) {
	t.Parallel()
	n := proceduretest.New(registry.ID)
	one := instance("")
	one.Metadata = map[string]string{"a": strings.Repeat("x", 3900)}
	var err error
	count := 0
	for ; err == nil; count++ {
		one.Id = fmt.Sprint(count)
		_, err = n.Do(t, &flotillav1.RegisterInstanceRequest{Instance: one, Lease: 1})
	}
	var full *tenancy.QuotaError
	require.ErrorAs(t, err, &full)
	require.Greater(t, count, 500)
	require.Less(t, proto.Size(resolve(t, n)), 2<<20)

	// If a service is at its size limit, health changes still succeed, but their notes are dropped.
	version := resolve(t, n).GetVersion()
	ill := &flotillav1.SetHealthRequest{Service: "orders", Id: "0", Health: flotillav1.Health_HEALTH_CRITICAL, Note: strings.Repeat("x", 1000)}
	for id := range count - 1 {
		ill.Id = fmt.Sprint(id)
		proceduretest.Must[*flotillav1.SetHealthResponse](t, n, ill)
	}
	require.Less(t, proto.Size(resolve(t, n)), 2<<20)
	last := resolve(t, n)
	require.Greater(t, last.GetVersion(), version)
	for _, i := range last.GetInstances() {
		require.Equal(t, flotillav1.Health_HEALTH_CRITICAL, i.GetHealth())
	}
	proceduretest.Must[*flotillav1.SetHealthResponse](t, n, ill)
	require.Equal(t, last.GetVersion(), resolve(t, n).GetVersion(), "nothing has changed")
	n.EndLease(t, 1)
	n.Pass(t, dayMS+1)
	require.Empty(t, n.Rows)
}

// TestModel runs random operations, and compares the results with a simple map of instances.
func TestModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		n := proceduretest.New(registry.ID)
		type known struct {
			lease  int64
			token  uint64
			health flotillav1.Health
		}
		model, overridden := map[string]known{}, map[string]bool{}
		lease, id := rapid.Int64Range(1, 4), rapid.SampledFrom([]string{"a", "ab", "b"})
		t.Repeat(map[string]func(*rapid.T){
			"register": func(t *rapid.T) {
				i, l := id.Draw(t, "id"), lease.Draw(t, "lease")
				model[i] = known{l, register(t, n, i, l), flotillav1.Health_HEALTH_PASSING}
				delete(overridden, i)
			},
			"change": func(t *rapid.T) {
				i, l, token := id.Draw(t, "id"), lease.Draw(t, "lease"), rapid.Uint64Range(1, 20).Draw(t, "token")
				_, err := n.Do(t, &flotillav1.RegisterInstanceRequest{Instance: instance(i), Lease: l, Token: token})
				if has, ok := model[i]; ok && has.token == token {
					require.NoError(t, err)
					if has.lease = l; !overridden[i] {
						has.health = passing
					}
					model[i] = has
				} else {
					require.ErrorIs(t, err, registry.ErrNoInstance)
				}
			},
			"health": func(t *rapid.T) {
				i, health := id.Draw(t, "id"), flotillav1.Health(rapid.Int32Range(1, 3).Draw(t, "health"))
				_, err := n.Do(t, &flotillav1.SetHealthRequest{Service: "orders", Id: i, Health: health})
				has, ok := model[i]
				require.Equal(t, ok || overridden[i] && health != critical, err == nil)
				if ok {
					has.health = health
					model[i], overridden[i] = has, true
				}
				if health != critical {
					delete(overridden, i)
				}
			},
			"deregister": func(t *rapid.T) {
				i := id.Draw(t, "id")
				_, ok := model[i]
				answer := proceduretest.Must[*flotillav1.DeregisterInstanceResponse](t, n, &flotillav1.DeregisterInstanceRequest{Service: "orders", Id: i})
				require.Equal(t, ok, answer.GetDeregistered())
				delete(model, i)
			},
			"end a lease": func(t *rapid.T) {
				l := lease.Draw(t, "lease")
				n.EndLease(t, l)
				maps.DeleteFunc(model, func(_ string, has known) bool { return has.lease == l })
			},
			"": func(t *rapid.T) {
				var want, got []string
				healthy := 0
				for i, has := range model {
					want = append(want, fmt.Sprint(i, " ", has))
					if has.health != flotillav1.Health_HEALTH_CRITICAL {
						healthy++
					}
				}
				slices.Sort(want)
				for _, i := range resolve(t, n).GetInstances() {
					got = append(got, fmt.Sprint(i.GetId(), " ", known{i.GetLease(), i.GetToken(), i.GetHealth()}))
				}
				require.Equal(t, want, got)
				require.Len(t, n.Attached, len(model))
				services := proceduretest.Must[*flotillav1.ListServicesResponse](t, n, &flotillav1.ListServicesRequest{}).GetServices()
				require.Len(t, services, min(1, len(model)))
				if len(services) > 0 {
					require.Equal(t, fmt.Sprint(len(model), healthy), fmt.Sprint(services[0].GetInstances(), services[0].GetHealthy()))
				}
				kept := maps.Clone(overridden)
				maps.DeleteFunc(kept, func(i string, _ bool) bool { return model[i] != known{} })
				require.Len(t, n.Rows, len(model)+min(1, len(model))+len(kept))
			},
		})
	})
}
