package watchers

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// hostCount is the number of connections through which the instances are registered.
const hostCount = 10

type flotillaSystem struct {
	fleet *fleet
	info  harness.DevInfo
	hosts []*flotilla.Client
}

func newFlotilla(f *fleet) (system, error) {
	info, err := harness.ReadDevInfo(filepath.Join(f.side.Server.Dir, "data"))
	if err != nil {
		return nil, err
	}
	s := &flotillaSystem{fleet: f, info: info}
	for range hostCount {
		client, err := flotilla.New(s.config())
		if err != nil {
			return nil, err
		}
		f.atEnd(client.Close)
		s.hosts = append(s.hosts, client)
	}
	return s, nil
}

func (s *flotillaSystem) config() flotilla.Config {
	return flotilla.Config{URL: s.info.APIURL, APIKey: s.info.APIKey, Logger: slog.New(slog.DiscardHandler)}
}

func (s *flotillaSystem) host(number int) *flotilla.Namespace {
	return s.hosts[number%hostCount].Namespace(s.info.Namespace)
}

// process returns the client of a new watcher.
func (s *flotillaSystem) process() (*flotilla.Namespace, error) {
	cfg := s.config()
	cfg.DialContext = s.fleet.dial
	client, err := flotilla.New(cfg)
	if err != nil {
		return nil, err
	}
	s.fleet.atEnd(client.Close)
	return client.Namespace(s.info.Namespace), nil
}

func instance(number int) flotilla.Instance {
	return flotilla.Instance{
		Service: serviceName, Address: fmt.Sprintf("10.2.%d.%d", number>>8, number&255), Port: firstPort + number,
		Zone: fmt.Sprintf("eu-central-1%c", 'a'+number%3), Version: "2.17.3", Metadata: map[string]string{"team": "payments"},
	}
}

func (s *flotillaSystem) register(ctx context.Context, number int) (func(context.Context) error, error) {
	registration, err := s.host(number).Registry.Register(ctx, instance(number), nil)
	if err != nil {
		return nil, err
	}
	return registration.Deregister, nil
}

func (s *flotillaSystem) watchService(ctx context.Context, ready func(), removed func(int)) error {
	ns, err := s.process()
	if err != nil {
		return err
	}
	var gone [replaced]bool
	for instances, err := range ns.Registry.Watch(ctx, serviceName) {
		if err != nil {
			return err
		}
		var listed [replaced]bool
		for i := range instances {
			if number := instances[i].Port - firstPort; number < replaced {
				listed[number] = true
			}
		}
		for number := range replaced {
			if !listed[number] && !gone[number] {
				gone[number] = true
				removed(number)
			}
		}
		ready()
	}
	return nil
}

// watchWire is like watchService, but keeps no list. Thousands of large lists would not fit into one process. It makes the same
// request as the SDK, starting at the current version. numbers has the numbers of the first instances by ID.
func (s *flotillaSystem) watchWire(ctx context.Context, version uint64, numbers map[string]int, ready func(), removed func(int)) error {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols, DialContext: s.fleet.dial}
	defer transport.CloseIdleConnections()
	client := flotillav1connect.NewWaitServiceClient(&http.Client{Transport: transport}, s.info.APIURL, connect.WithAcceptCompression("gzip", nil, nil))
	stream, err := client.Await(harness.AsTenant(ctx, s.info.APIKey))
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = stream.CloseRequest() })() // the stream is being discarded
	request, err := anypb.New(&flotillav1.ResolveServiceRequest{Namespace: s.info.Namespace, Service: serviceName, KnownVersion: &version, AcceptChanges: true})
	if err != nil {
		return err
	}
	for _, message := range []*flotillav1.AwaitRequest{{Waits: []*flotillav1.Wait{{Id: 1, Request: request, Follow: true}}}, {}} {
		if err := stream.Send(message); err != nil {
			return err
		}
	}
	for {
		message, err := stream.Receive()
		if err != nil {
			return err
		}
		ready() // the first message is the response to the heartbeat
		for _, result := range message.GetResults() {
			var changes flotillav1.ResolveServiceResponse
			if !result.GetMore() || result.GetAnswer().UnmarshalTo(&changes) != nil || changes.BaseVersion == nil {
				return fmt.Errorf("expected a difference, got %.200v", result)
			}
			for _, id := range changes.GetRemovedIds() {
				if number, ok := numbers[id]; ok {
					removed(number)
				}
			}
		}
	}
}

// firstInstances returns the service's version, and the numbers of the instances that a deployment replaces by ID.
func (s *flotillaSystem) firstInstances(ctx context.Context) (version uint64, numbers map[string]int, _ error) {
	client := flotillav1connect.NewRegistryServiceClient(http.DefaultClient, s.info.APIURL, harness.WithBearer(s.info.APIKey))
	response, err := client.ResolveService(ctx, &flotillav1.ResolveServiceRequest{Namespace: s.info.Namespace, Service: serviceName})
	numbers = make(map[string]int)
	for _, i := range response.GetInstances() {
		if number := int(i.GetPort()) - firstPort; number < replaced {
			numbers[i.GetId()] = number
		}
	}
	return response.GetVersion(), numbers, err
}

func (s *flotillaSystem) publish(ctx context.Context, body []byte) error {
	_, err := s.host(0).Configs.Publish(ctx, documentName, body, &flotilla.PublishOptions{ContentType: "yaml"})
	return err
}

func (s *flotillaSystem) watchDocument(ctx context.Context, received func([]byte)) error {
	ns, err := s.process()
	if err != nil {
		return err
	}
	for served, err := range ns.Configs.Observe(ctx, []string{documentName}, nil) {
		if err != nil {
			return err
		}
		received(served[documentName].Body)
	}
	return nil
}

func (s *flotillaSystem) rejections(ctx context.Context) (total uint64, _ error) {
	report, err := s.hosts[0].QuotaUsage(ctx)
	if err != nil {
		return 0, err
	}
	for _, quota := range report.Quotas {
		total += quota.Rejected
	}
	return total, nil
}
