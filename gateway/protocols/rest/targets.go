package rest

import (
	"cmp"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// targetsBytesMax limits the labels in one response. It allows about 40,000 instances without metadata.
const targetsBytesMax = 16 << 20

// targetGroup is an instance in the format of Prometheus HTTP service discovery.
type targetGroup struct {
	Targets []string          `json:"targets" doc:"The instance's address and port."`
	Labels  map[string]string `json:"labels" doc:"service, zone and version, plus __meta_flotilla_ labels for relabeling."`
}

// listTargets serves GET /v1/services?format=prometheus. It never returns a partial list, because Prometheus
// would drop the missing targets. After an error, Prometheus keeps them all.
func (h *Handler) listTargets(w http.ResponseWriter, r *http.Request, t target) error {
	namespace := cmp.Or(t.namespace, tenancy.DefaultNamespace)
	query := t.query
	service, prefix, healthy := query.text("service"), query.text("prefix"), query.bool("healthy")
	switch {
	case query.err != nil:
		return query.err
	case query.Get("format") != "prometheus":
		return &mvcc.InvalidError{Field: "format", Message: "must be prometheus"}
	case query.Has("service") && query.Has("prefix"):
		return &mvcc.InvalidError{Field: "prefix", Message: "cannot be combined with service: give one of them"}
	}
	services := []*flotillav1.ServiceInfo{{Name: service}}
	if !query.Has("service") {
		listed, err := route.Do[*flotillav1.ListServicesResponse](r.Context(), h.exec, &flotillav1.ListServicesRequest{Namespace: namespace, Prefix: prefix})
		if err != nil {
			return err
		}
		if services = listed.GetServices(); listed.GetMore() {
			return &mvcc.InvalidError{Field: "prefix", Message: "must select at most " + strconv.Itoa(len(services)) + " services: give Prometheus one URL for each of several prefixes"}
		}
	}
	groups, bytes := []targetGroup{}, 0
	for _, s := range services {
		// Without a known version the response is the whole list, but AcceptChanges makes the node keep a copy for the next refresh.
		resolve := &flotillav1.ResolveServiceRequest{Namespace: namespace, Service: s.GetName(), Healthy: healthy, AcceptChanges: true}
		resolved, err := route.Do[*flotillav1.ResolveServiceResponse](r.Context(), h.exec, resolve)
		if err != nil {
			return err
		}
		for _, instance := range resolved.GetInstances() {
			if instance.GetPort() == 0 { // Prometheus would guess one
				continue
			}
			group := targetOfInstance(namespace, s.GetName(), instance)
			for name, value := range group.Labels {
				bytes += len(name) + len(value) + len(`"":"",`)
			}
			groups = append(groups, group)
		}
		if bytes > targetsBytesMax {
			return &mvcc.InvalidError{Field: "prefix", Message: "selects more than 16 MiB of instances: give Prometheus one URL for each of several prefixes or services"}
		}
	}
	if err := intercept.ReserveResponse(r.Context(), bytes); err != nil {
		return err
	}
	return writeJSON(w, groups)
}

// notInLabel matches characters that are invalid in label names before Prometheus 3.
var notInLabel = regexp.MustCompile(`[^a-zA-Z0-9_]`)

func targetOfInstance(namespace, service string, i *flotillav1.Instance) targetGroup {
	const meta = "__meta_flotilla_" // Prometheus drops these after relabeling
	health := cmp.Or(i.GetHealth(), flotillav1.Health_HEALTH_PASSING)
	labels := map[string]string{
		"service": service, "zone": i.GetZone(), "version": i.GetVersion(),
		meta + "namespace": namespace, meta + "id": i.GetId(), meta + "doubtful": strconv.FormatBool(i.GetDoubtful()),
		meta + "health": strings.ToLower(strings.TrimPrefix(health.String(), "HEALTH_")),
	}
	for _, name := range slices.Sorted(maps.Keys(i.GetMetadata())) { // resolves name collisions deterministically
		labels[meta+"metadata_"+notInLabel.ReplaceAllString(name, "_")] = i.GetMetadata()[name]
	}
	maps.DeleteFunc(labels, func(_, value string) bool { return value == "" })
	return targetGroup{Targets: []string{net.JoinHostPort(i.GetAddress(), strconv.Itoa(int(i.GetPort())))}, Labels: labels}
}
