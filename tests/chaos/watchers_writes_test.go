package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	fleetNamespace = "fleet"
	// The large service usually has fleetInstances instances, and the small service is often empty.
	largeService, smallService = "orders", "carts"
	fleetInstances             = 120
	fleetDocument              = "limits"
	fleetDocumentLines         = 120
	// Each instance and each line of the document has noiseBytes that no compression can remove, and paddingBytes that any can.
	noiseBytes, paddingBytes = 128, 800
)

// A fleet makes random writes, and records the state of the affected views after each.
type fleet struct {
	t      *testing.T
	c      *process.Cluster
	ns     *flotilla.Namespace
	random *rand.Rand
	views  []*watchView
	writes int
	leases map[string][]int64
	// keepsLeases is set between a backup and its restore. A restore ends the instances of revoked leases in further steps, whose
	// states could not be recorded.
	keepsLeases bool
	lines       []string
}

// patient returns the context for a call that may have to outlast a fault.
func (f *fleet) patient() context.Context {
	ctx, cancel := context.WithTimeout(f.t.Context(), 2*outageMax)
	f.t.Cleanup(cancel)
	return ctx
}

// callAnyNode makes a plain call, without the SDK, and retries it on the other nodes.
func callAnyNode[Req, Resp any](f *fleet, procedure string, req *Req) *Resp {
	f.t.Helper()
	var response *connect.Response[Resp]
	var err error
	node := f.writes
	poll(2*outageMax, func() bool {
		node++
		url := f.c.APIURLs(node % len(f.c.Nodes))[0] + procedure
		client := connect.NewClient[Req, Resp](http.DefaultClient, url, connect.WithInterceptors(process.Bearer(f.c.Info.APIKey)),
			connect.WithAcceptCompression("gzip", nil, nil))
		ctx, cancel := context.WithTimeout(f.t.Context(), outageMax/3)
		defer cancel()
		response, err = client.CallUnary(ctx, connect.NewRequest(req))
		return err == nil
	})
	require.NoError(f.t, err, procedure)
	return response.Msg
}

func (f *fleet) resolve(view *watchView) *flotillav1.ResolveServiceResponse {
	return callAnyNode[flotillav1.ResolveServiceRequest, flotillav1.ResolveServiceResponse](f, flotillav1connect.RegistryServiceResolveServiceProcedure,
		&flotillav1.ResolveServiceRequest{
			Namespace: fleetNamespace, Service: view.Of, Healthy: view.Filter.Healthy, Zone: view.Filter.Zone, Metadata: view.Filter.Metadata,
		})
}

// read returns a view's state, and the size of its content.
func (f *fleet) read(view *watchView) (state string, size int) {
	if view.Kind == "service" {
		response := f.resolve(view)
		var list []flotilla.Instance
		for _, i := range response.GetInstances() {
			list = append(list, flotilla.Instance{ID: i.GetId(), Version: i.GetVersion(), Health: i.GetHealth(), Doubtful: i.GetDoubtful(), HealthNote: i.GetHealthNote()})
		}
		return describeInstances(list), proto.Size(response)
	}
	document := callAnyNode[flotillav1.FetchConfigsRequest, flotillav1.FetchConfigsResponse](f, flotillav1connect.ConfigServiceFetchConfigsProcedure,
		&flotillav1.FetchConfigsRequest{Namespace: fleetNamespace, Names: []string{view.Of}, Subject: view.Audience.Subject, Labels: view.Audience.Labels},
	).GetDocuments()[0]
	if document.GetVersion() == 0 {
		return view.empty(), 0
	}
	if view.Kind == "document" {
		return describeDocument(document.GetVersion(), document.GetBody(), document.GetJson()), len(document.GetJson())
	}
	var value map[string]string
	require.NoError(f.t, json.Unmarshal(document.GetJson(), &value))
	return describeValue(value), len(document.GetJson())
}

// empty returns the state of a service or document that does not exist.
func (v *watchView) empty() string {
	if v.Kind == "value" {
		return describeValue(nil)
	}
	return ""
}

// record appends the current state to the views of the named services and documents.
func (f *fleet) record(names ...string) {
	f.writes++
	for _, view := range f.views {
		if slices.Contains(names, view.Of) {
			state, _ := f.read(view)
			view.states = append(view.states, state)
		}
	}
}

func (f *fleet) filler() string {
	var text strings.Builder
	for range noiseBytes / 8 {
		fmt.Fprintf(&text, "%016x", f.random.Uint64())
	}
	return text.String() + strings.Repeat("x", paddingBytes)
}

func oneOf[T any](f *fleet, choices ...T) T { return choices[f.random.IntN(len(choices))] }

func (f *fleet) health() flotilla.Health {
	return oneOf(f, flotilla.HealthPassing, flotilla.HealthPassing, flotilla.HealthWarning, flotilla.HealthCritical)
}

// instanceID returns IDs whose byte order differs from their order in UTF-16.
func instanceID(n int) string { return fmt.Sprint([]string{"i", "I", "\uff5e", "\U0001f600"}[n%4], n) }

func (f *fleet) grant() int64 {
	lease, err := f.ns.Leases.Grant(f.patient(), time.Hour, nil)
	require.NoError(f.t, err)
	return lease.ID
}

// register adds or replaces an instance without recording the state.
func (f *fleet) register(service, id, zone, tier string, health flotilla.Health) {
	callAnyNode[flotillav1.RegisterInstanceRequest, flotillav1.RegisterInstanceResponse](f, flotillav1connect.RegistryServiceRegisterInstanceProcedure,
		&flotillav1.RegisterInstanceRequest{
			Namespace: fleetNamespace, RequestId: fmt.Sprint("register-", f.random.Uint64()), Lease: oneOf(f, f.leases[service]...),
			Instance: &flotillav1.Instance{
				Service: service, Id: id, Address: "10.0.0.7", Zone: zone, Version: fmt.Sprint("v", f.writes), Health: health,
				Metadata: map[string]string{"tier": tier, "filler": f.filler()},
			},
		})
}

func (f *fleet) registerAny(service, id string) {
	f.register(service, id, oneOf(f, "a", "b"), oneOf(f, "gold", "gold", "plain"), f.health())
}

// registerForAll registers an instance that every filter includes.
func (f *fleet) registerForAll(service string) {
	f.register(service, instanceID(0), "a", "gold", flotilla.HealthPassing)
	f.record(service)
}

// endLease revokes one of a service's leases, which ends many instances at once.
func (f *fleet) endLease(service string, n int) {
	_, err := f.ns.Leases.Revoke(f.patient(), f.leases[service][n])
	require.NoError(f.t, err)
	f.record(service)
	f.leases[service][n] = f.grant()
}

func (f *fleet) keep(service string, percent int) {
	require.NoError(f.t, f.ns.Registry.Set(f.patient(), service, flotilla.ServiceSettings{KeepPercent: percent}))
	f.record(service)
}

// live returns the instances whose leases have not ended.
func (f *fleet) live(service string) []*flotillav1.Instance {
	return slices.DeleteFunc(f.resolve(&watchView{Of: service}).GetInstances(), (*flotillav1.Instance).GetDoubtful)
}

// refill registers the missing instances of the large service.
func (f *fleet) refill() {
	live := f.live(largeService)
	for _, n := range f.random.Perm(fleetInstances) {
		if !slices.ContainsFunc(live, func(i *flotillav1.Instance) bool { return i.GetId() == instanceID(n) }) {
			f.registerAny(largeService, instanceID(n))
			f.record(largeService)
		}
	}
}

func (f *fleet) changeService(service string, ids int) {
	live, choice := f.live(service), f.random.IntN(20)
	switch {
	case choice < 6 || len(live) == 0:
		f.registerAny(service, instanceID(f.random.IntN(ids)))
	case choice < 10:
		_, err := f.ns.Registry.Deregister(f.patient(), service, oneOf(f, live...).GetId())
		require.NoError(f.t, err)
	case choice < 14:
		require.NoError(f.t, f.ns.Registry.SetHealth(f.patient(), service, oneOf(f, live...).GetId(), f.health(), ""))
	case choice < 18:
		i := oneOf(f, live...)
		require.NoError(f.t, f.ns.Registry.SetHealth(f.patient(), service, i.GetId(), i.GetHealth(), fmt.Sprint("note ", f.writes)))
	case choice == 18 && !f.keepsLeases:
		f.endLease(service, f.random.IntN(len(f.leases[service])))
		return
	default:
		f.keep(service, oneOf(f, 0, 0, 5, 50))
		return
	}
	f.record(service)
}

// publish publishes the document with one line added, changed or removed.
func (f *fleet) publish(opts flotilla.PublishOptions) {
	n := f.random.IntN(len(f.lines))
	f.lines[n] = oneOf(f, "", fmt.Sprintf("key%d: é%s\n", n, f.filler()), fmt.Sprintf("key%d: short\n", n))
	opts.ContentType = "yaml"
	_, err := f.ns.Configs.Publish(f.patient(), fleetDocument, fmt.Appendf(nil, "%swrite: w%d\n", strings.Join(f.lines, ""), f.writes), &opts)
	require.NoError(f.t, err)
	f.record(fleetDocument)
}

// rollout returns the version that is being rolled out, or 0.
func (f *fleet) rollout() uint64 {
	return callAnyNode[flotillav1.GetConfigRequest, flotillav1.GetConfigResponse](f, flotillav1connect.ConfigServiceGetConfigProcedure,
		&flotillav1.GetConfigRequest{Namespace: fleetNamespace, Name: fleetDocument, WithoutBody: true}).GetRollout().GetVersion()
}

func (f *fleet) changeDocument() {
	configs, version := f.ns.Configs, f.rollout()
	audience := oneOf(f, flotilla.Rollout{Labels: map[string]string{"ring": "canary"}}, flotilla.Rollout{Percent: new(float64(f.random.IntN(100)))})
	switch choice := f.random.IntN(10); {
	case choice == 0:
		_, err := configs.Delete(f.patient(), fleetDocument)
		require.NoError(f.t, err)
	case choice < 4:
		f.publish(flotilla.PublishOptions{ReplacesRollout: version})
		return
	case version == 0:
		f.publish(flotilla.PublishOptions{Rollout: &audience})
		return
	case choice < 6:
		audience.Version = version
		require.NoError(f.t, configs.SetRollout(f.patient(), fleetDocument, audience))
	case choice < 8:
		require.NoError(f.t, configs.Promote(f.patient(), fleetDocument, version))
	default:
		require.NoError(f.t, configs.Abort(f.patient(), fleetDocument, version))
	}
	f.record(fleetDocument)
}

// churn makes a series of random writes.
func (f *fleet) churn() {
	for range 15 {
		switch choice := f.random.IntN(10); {
		case choice < 5:
			f.changeService(largeService, fleetInstances+20)
		case choice < 7:
			f.changeService(smallService, 2)
		default:
			f.changeDocument()
		}
	}
}
