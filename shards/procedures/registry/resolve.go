package registry

import (
	"iter"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// resolve returns a service's instances. It reports the response as ready if the service's version differs from the version
// that the caller knows. Otherwise, the caller keeps waiting.
func resolve(rows procedure.Rows, req *flotillav1.ResolveServiceRequest) (answer *flotillav1.ResolveServiceResponse, ready bool, err error) {
	state := procedure.ReadRow[internalv1.ServiceState](rows, serviceKey(req.GetService()))
	answer = &flotillav1.ResolveServiceResponse{Version: state.GetVersion()}
	if req.KnownVersion != nil && req.GetKnownVersion() == state.GetVersion() {
		return answer, false, nil
	}
	for i, rowBytes := range listedInstances(rows, req.GetService(), state) {
		if Matches(req, i) {
			answer.Instances = append(answer.Instances, i)
		} else {
			// Rate limits count only the bytes that are returned, so the cost of decoding a skipped row is reported separately.
			rows.Spend(rowBytes / procedure.DecodeStepBytes)
		}
	}
	return answer, true, nil
}

// listedInstances iterates over the instances that clients can see, sorted by ID, with the sizes of their rows.
func listedInstances(rows procedure.Rows, service string, state *internalv1.ServiceState) iter.Seq2[*flotillav1.Instance, int] {
	return func(yield func(*flotillav1.Instance, int) bool) {
		span := tenancy.KeysWith(instanceKey(service, ""))
		for key, row := range rows.Visit(span.Start, span.End) {
			i := asListed(procedure.DecodeRow[internalv1.RegisteredInstance](row), service, string(key[len(span.Start):]), state)
			if i != nil && !yield(i, len(row)) {
				return
			}
		}
	}
}

// asListed converts a stored instance to the form that clients see. It returns nil if the instance is nil or hidden.
func asListed(stored *internalv1.RegisteredInstance, service, id string, state *internalv1.ServiceState) *flotillav1.Instance {
	if stored == nil || stored.GetGoneMs() != 0 && !state.GetDoubting() {
		return nil
	}
	i := stored.GetInstance()
	i.Service, i.Id, i.Doubtful = service, id, stored.GetGoneMs() != 0
	return i
}

// Matches reports whether an instance passes the filters of a request.
func Matches(req *flotillav1.ResolveServiceRequest, i *flotillav1.Instance) bool {
	if req.GetHealthy() && i.GetHealth() == flotillav1.Health_HEALTH_CRITICAL || req.GetZone() != "" && i.GetZone() != req.GetZone() {
		return false
	}
	for name, value := range req.GetMetadata() { //tidy:order all must match
		if has, ok := i.GetMetadata()[name]; !ok || has != value {
			return false
		}
	}
	return true
}

func list(rows procedure.Rows, req *flotillav1.ListServicesRequest) (*flotillav1.ListServicesResponse, error) {
	services, more := procedure.ReadPage[internalv1.ServiceState](rows, serviceRows, req, listMax)
	response := &flotillav1.ListServicesResponse{More: more}
	for _, s := range services {
		state := s.Row
		info := &flotillav1.ServiceInfo{Name: s.Name, Instances: state.GetInstances(), Healthy: state.GetHealthy(), Settings: state.GetSettings()}
		if state.GetDoubting() {
			info.Instances += state.GetGone()
			info.Healthy += state.GetGoneHealthy()
		}
		response.Services = append(response.Services, info)
	}
	return response, nil
}

// originalSettings is the number of the last field of ServiceSettings that every client knows. See procedure.MergeSettings.
const originalSettings = 2

func set(tx procedure.Tx, req *flotillav1.SetServiceRequest) (*flotillav1.SetServiceResponse, error) {
	s := openService(tx, req.GetService())
	s.Settings = procedure.MergeSettings(tx, s.GetSettings(), req.GetSettings(), req.GetUpdateFields(), originalSettings)
	// Default settings are not stored. keep_for has no effect by itself, but a later partial update may rely on it.
	partial := !procedure.PredatesMergedSettings(tx) && len(req.GetUpdateFields()) > 0
	if s.Settings.GetKeepPercent() == 0 && (!partial || s.Settings.GetKeepFor() == nil) {
		s.Settings = nil
	}
	s.save("")
	return &flotillav1.SetServiceResponse{}, nil
}
