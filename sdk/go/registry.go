package flotilla

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Registry is the services of one namespace, with the instances that run.
type Registry struct {
	client    *Client
	namespace string
}

// Health is how an instance says that it is.
type Health = flotillav1.Health

// How it can be.
const (
	// HealthPassing says that it works: the default.
	HealthPassing = flotillav1.Health_HEALTH_PASSING
	// HealthWarning says that something is wrong with it. It is still used.
	HealthWarning = flotillav1.Health_HEALTH_WARNING
	// HealthCritical says that it does not work. Callers leave it out.
	HealthCritical = flotillav1.Health_HEALTH_CRITICAL
)

// Instance is one running copy of a service.
type Instance struct {
	// Service is the service's name: a DNS name in lower case, such as "orders".
	Service string
	// ID tells it apart from others of the service. By default it is made up.
	ID string
	// Address is an IP address or a host name, and Port the port there.
	Address string
	Port    int
	// Zone is where it runs. Callers prefer instances of their own zone.
	Zone string
	// Weight is its share of the traffic beside the others, 1 to 1,000. Default 100.
	Weight int
	// Version is that of the program.
	Version string
	// Metadata is whatever else callers should know.
	Metadata map[string]string
	// Health is how it is, and HealthNote why.
	Health     Health
	HealthNote string

	// Since is when it was registered. The server fills it in, and what follows.
	Since time.Time
	// Lease is the lease that it is registered on.
	Lease int64
	// Doubtful says that its lease has ended together with those of too many others: see
	// ServiceSettings.
	Doubtful bool
}

func (i *Instance) proto() *flotillav1.Instance {
	return &flotillav1.Instance{
		Service: i.Service, Id: i.ID, Address: i.Address, Port: uint32(max(i.Port, 0)), Zone: i.Zone, Weight: uint32(max(i.Weight, 0)), Version: i.Version,
		Metadata: i.Metadata, Health: i.Health, HealthNote: i.HealthNote,
	}
}

func instancesOf(list []*flotillav1.Instance) []Instance {
	instances := make([]Instance, len(list))
	for n, i := range list {
		instances[n] = Instance{
			Service: i.GetService(), ID: i.GetId(), Address: i.GetAddress(), Port: int(i.GetPort()), Zone: i.GetZone(), Weight: int(i.GetWeight()),
			Version: i.GetVersion(), Metadata: i.GetMetadata(), Health: i.GetHealth(), HealthNote: i.GetHealthNote(),
			Since: i.GetSince().AsTime(), Lease: i.GetLease(), Doubtful: i.GetDoubtful(),
		}
	}
	return instances
}

// ResolveOptions says which instances to return.
type ResolveOptions struct {
	// Healthy leaves out those whose health is critical.
	Healthy bool
	// Zone leaves out those of other zones.
	Zone string
	// Metadata leaves out those without all of it.
	Metadata map[string]string
}

// Resolve returns the instances of a service, ordered by id. A service that does not exist has none.
func (r *Registry) Resolve(ctx context.Context, service string, opts *ResolveOptions) ([]Instance, error) {
	opts = orNone(opts)
	req := &flotillav1.ResolveServiceRequest{Namespace: r.namespace, Service: service, Healthy: opts.Healthy, Zone: opts.Zone, Metadata: opts.Metadata}
	response, err := readAgain(ctx, r.client, req, r.client.services.ResolveService)
	if err != nil {
		return nil, err
	}
	return instancesOf(response.GetInstances()), nil
}

// Watch visits the instances of a service, and all of them again after each change, until the context
// ends or the loop does. A slow caller sees the newest state and not all between. While the server cannot
// be reached, or refuses, nothing is visited, so the last state stays good. An error is the last thing that it
// yields: before the first state a mistake, such as a permission that is missing, and later only what can never
// succeed, as with a credential that has been unknown for minutes.
//
//	for instances, err := range ns.Registry.Watch(ctx, "orders") {
//		...
//	}
func (r *Registry) Watch(ctx context.Context, service string) iter.Seq2[[]Instance, error] {
	return func(yield func([]Instance, error) bool) {
		err := followVersions(ctx, r.client, r.client.newLasting(false), func(known *uint64, wait *durationpb.Duration) *flotillav1.ResolveServiceRequest {
			return &flotillav1.ResolveServiceRequest{Namespace: r.namespace, Service: service, KnownVersion: known, Wait: wait}
		}, r.client.services.ResolveService, func(response *flotillav1.ResolveServiceResponse) bool {
			return yield(instancesOf(response.GetInstances()), nil)
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// ServiceSettings are the settings of a service.
type ServiceSettings struct {
	// KeepPercent keeps instances listed, as doubtful, when more than this percentage of them lose their
	// leases within a minute: then the network is more likely at fault than they are. 0 is off.
	KeepPercent int
	// KeepFor is for how long at most. Default 1 h.
	KeepFor time.Duration
}

// ServiceInfo describes a service.
type ServiceInfo struct {
	// Name is its name.
	Name string
	// Instances is how many it has, and Healthy how many of those are not critical.
	Instances, Healthy int
	// Settings are its settings.
	Settings ServiceSettings
}

// Services visits the services whose names begin with a prefix, in the order of their names. An error is
// the last thing that it yields.
func (r *Registry) Services(ctx context.Context, prefix string) iter.Seq2[ServiceInfo, error] {
	return list(func(after *flotillav1.ServiceInfo) (*flotillav1.ListServicesResponse, error) {
		req := &flotillav1.ListServicesRequest{Namespace: r.namespace, Prefix: prefix, After: after.GetName()}
		return readAgain(ctx, r.client, req, r.client.services.ListServices)
	}, (*flotillav1.ListServicesResponse).GetServices, func(s *flotillav1.ServiceInfo) ServiceInfo {
		return ServiceInfo{
			Name: s.GetName(), Instances: int(s.GetInstances()), Healthy: int(s.GetHealthy()),
			Settings: ServiceSettings{int(s.GetSettings().GetKeepPercent()), s.GetSettings().GetKeepFor().AsDuration()},
		}
	})
}

// Set changes the settings of a service.
func (r *Registry) Set(ctx context.Context, service string, settings ServiceSettings) error {
	req := &flotillav1.SetServiceRequest{Namespace: r.namespace, RequestId: r.client.ids.next(), Service: service}
	if settings.KeepPercent != 0 {
		req.Settings = &flotillav1.ServiceSettings{KeepPercent: limitOf(settings.KeepPercent)}
		if settings.KeepFor != 0 {
			req.Settings.KeepFor = durationpb.New(settings.KeepFor)
		}
	}
	_, err := tryAgain(ctx, r.client, req, r.client.services.SetService)
	return err
}

// SetHealth changes the health of an instance that another process has registered, such as one that is to
// be looked at. It returns ErrInstanceNotFound if there is none.
func (r *Registry) SetHealth(ctx context.Context, service, id string, health Health, note string) error {
	return r.setHealth(ctx, &flotillav1.SetHealthRequest{Service: service, Id: id, Health: health, Note: note})
}

func (r *Registry) setHealth(ctx context.Context, req *flotillav1.SetHealthRequest) error {
	req.Namespace, req.RequestId = r.namespace, r.client.ids.next()
	_, err := tryAgain(ctx, r.client, req, r.client.services.SetHealth)
	return err
}

// Deregister removes an instance that another process has registered. It is false if there was none.
func (r *Registry) Deregister(ctx context.Context, service, id string) (bool, error) {
	return r.deregister(ctx, &flotillav1.DeregisterInstanceRequest{Service: service, Id: id})
}

func (r *Registry) deregister(ctx context.Context, req *flotillav1.DeregisterInstanceRequest) (bool, error) {
	req.Namespace, req.RequestId = r.namespace, r.client.ids.next()
	response, err := tryAgain(ctx, r.client, req, r.client.services.DeregisterInstance)
	return response.GetDeregistered(), err
}
