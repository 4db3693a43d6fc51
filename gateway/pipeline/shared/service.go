package shared

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
)

const (
	// historyMin is the number of changes that a copy of a service remembers. A larger service remembers one per instance. A client
	// that has missed more than that needs about as many bytes for the changes as for the whole list.
	historyMin = 256
	// changeBytes and instanceBytes are the approximate memory use of a change and of a decoded instance, without their strings.
	// metadataBytes is that of each key-value pair.
	changeBytes, instanceBytes, metadataBytes = 64, 600, 64
)

// A service is the state of a copy of a service.
type service struct {
	name      string
	instances map[string]*flotillav1.Instance
	// history lists the recent changes, oldest first. The first only marks the version to which the second was made. It is empty
	// until the first update.
	history []change
	// size is the memory use of the copy, and encoded the size of its instances in a response.
	size, encoded int
}

// A change is a change to one instance, or to none if id is empty. Several changes can have the same version.
type change struct {
	version uint64
	id      string
	// before and after are the instance before and after the update that brought the change, or nil if it was not listed.
	before, after *flotillav1.Instance
	// noteOnly is true if they differ at most in their health notes.
	noteOnly bool
	// observed is true for the last change of an update. The copy has had exactly the state of that version, so it knows what a
	// client with that version has. A client can have any other version from another node.
	observed bool
}

func newService(name string) *service { return &service{name: name} }

func (s *service) clear() { *s = service{name: s.name} }

func (s *service) bytes() int { return s.size }

func (s *service) version() uint64 { return s.history[len(s.history)-1].version }

func (s *service) query() (request proto.Message, large bool) { return s.request(false), false }

func (s *service) wait() proto.Message { return s.request(true) }

func (s *service) request(versionOnly bool) proto.Message {
	req := &internalv1.ReadServiceRequest{Service: s.name, VersionOnly: versionOnly}
	if len(s.history) > 0 {
		req.KnownVersion = new(s.version())
	}
	return req
}

func (s *service) update(response proto.Message) (changed, complete bool) {
	read, _ := response.(*internalv1.ReadServiceResponse)
	if len(s.history) > 0 && read.GetVersion() == s.version() {
		return false, true
	}
	listed := make(map[string]*flotillav1.Instance, len(read.GetInstances()))
	for _, i := range read.GetInstances() {
		listed[i.GetId()] = i
	}
	changes := read.GetChanges()
	if read.GetWhole() {
		changes = s.bridge(read, listed)
	}

	first := len(s.history)
	for _, c := range changes {
		added := change{version: c.GetVersion(), id: c.GetId(), before: s.instances[c.GetId()], after: listed[c.GetId()]}
		added.noteOnly = equalButForNote(added.before, added.after)
		s.history, s.size = append(s.history, added), s.size+added.bytes()
	}
	for _, c := range s.history[first:] {
		s.set(c.id, c.after)
	}
	s.history[len(s.history)-1].observed = true

	excess := max(len(s.history)-max(historyMin, len(s.instances)), 0)
	for i := range excess {
		s.size -= s.history[i].bytes()
		s.history[i] = change{}
	}
	s.history = s.history[excess:]
	return true, true
}

// bridge returns the changes that lead from the copy's state to a whole list. The shard remembers only the most recent changes, so
// all other differences are attributed to the oldest version that it remembers.
func (s *service) bridge(read *internalv1.ReadServiceResponse, listed map[string]*flotillav1.Instance) []*internalv1.ServiceChange {
	base, recent := read.GetVersion(), read.GetChanges()
	if len(recent) > 0 {
		base, recent = recent[0].GetVersion(), recent[1:]
	}
	changes := []*internalv1.ServiceChange{{Version: base}}
	// Version 0 means that the service does not exist. It can recur, so it has no position in the history. A base that is
	// not higher may be in the history already.
	if len(s.history) == 0 || s.version() == 0 || base <= s.version() {
		*s = service{name: s.name, instances: make(map[string]*flotillav1.Instance, len(listed))}
		for id, i := range listed {
			s.set(id, i)
		}
		return append(changes, recent...)
	}
	for id, i := range listed {
		if !proto.Equal(i, s.instances[id]) {
			changes = append(changes, &internalv1.ServiceChange{Version: base, Id: id})
		}
	}
	for id := range s.instances {
		if listed[id] == nil {
			changes = append(changes, &internalv1.ServiceChange{Version: base, Id: id})
		}
	}
	return append(changes, recent...)
}

func (s *service) set(id string, i *flotillav1.Instance) {
	s.size += sizeOf(i) - sizeOf(s.instances[id])
	s.encoded += proto.Size(i) - proto.Size(s.instances[id])
	if i == nil {
		delete(s.instances, id)
	} else {
		s.instances[id] = i
	}
}

// bytes counts the old instance. The new one is either listed, or the old one of a later change.
func (c *change) bytes() int { return changeBytes + len(c.id) + sizeOf(c.before) }

func sizeOf(i *flotillav1.Instance) int {
	if i == nil {
		return 0
	}
	return instanceBytes + proto.Size(i) + len(i.GetMetadata())*metadataBytes
}

func equalButForNote(a, b *flotillav1.Instance) bool {
	if a == nil || b == nil {
		return a == b
	}
	if a.GetHealthNote() != b.GetHealthNote() {
		a = proto.CloneOf(a)
		a.HealthNote = b.GetHealthNote()
	}
	return proto.Equal(a, b)
}

// since returns the changes after a version, and whether the copy has observed that version. ok is false if it is not in the history.
func (s *service) since(version uint64) (changes []change, observed, ok bool) {
	for i := len(s.history) - 1; i >= 0; i-- { // versions are not sorted, and most clients have a recent one
		if c := &s.history[i]; c.version == version {
			return s.history[i+1:], c.observed, true
		}
	}
	return nil, false, false
}

func (s *service) ready(w *Watcher) bool {
	req, _ := w.request.(*flotillav1.ResolveServiceRequest)
	if len(s.history) == 0 || req.KnownVersion == nil {
		return true
	}
	changes, observed, ok := s.since(cmp.Or(w.checked, req.GetKnownVersion()))
	if !ok || len(changes) > 0 && !observed {
		return true
	}
	for _, c := range changes {
		if !c.noteOnly && (matches(req, c.before) || matches(req, c.after)) {
			return true
		}
	}
	w.checked = s.version()
	return false
}

func matches(req *flotillav1.ResolveServiceRequest, i *flotillav1.Instance) bool {
	return i != nil && registry.Matches(req, i)
}

func (s *service) plan(request proto.Message) (plan, error) {
	if len(s.history) == 0 {
		return plan{}, ErrBypass
	}
	req, _ := request.(*flotillav1.ResolveServiceRequest)
	version, known := s.version(), req.GetKnownVersion()
	p := plan{
		key: responseKey{selection: filtersOf(req), compression: req.GetCompression()}, version: version,
		wrap: func(compressed []byte) proto.Message {
			return &flotillav1.ResolveServiceResponse{Compressed: compressed}
		},
	}
	changes, observed, ok := s.since(known)
	switch {
	case req.KnownVersion != nil && known == version:
		p.key = responseKey{from: known, differences: true}
		p.build = func() proto.Message { return &flotillav1.ResolveServiceResponse{Version: version} }
	case req.GetAcceptChanges() && ok && known != 0:
		p.key.from, p.key.differences, p.rows, p.inputBytes = known, true, len(changes), len(changes)*s.encoded/max(len(s.instances), 1)
		p.build = func() proto.Message { return s.difference(req, changes, observed) }
	default:
		p.rows, p.inputBytes = len(s.instances), s.encoded
		p.build = func() proto.Message { return s.whole(req) }
	}
	return p, nil
}

// filtersOf returns a string that is equal for the requests with equal filters.
func filtersOf(req *flotillav1.ResolveServiceRequest) string {
	if !req.GetHealthy() && req.GetZone() == "" && len(req.GetMetadata()) == 0 {
		return ""
	}
	parts := []string{strconv.FormatBool(req.GetHealthy()), req.GetZone()}
	for _, name := range slices.Sorted(maps.Keys(req.GetMetadata())) {
		parts = append(parts, name, req.GetMetadata()[name])
	}
	return strings.Join(parts, "\xff") // UTF-8 has no such byte
}

func (s *service) whole(req *flotillav1.ResolveServiceRequest) proto.Message {
	response := &flotillav1.ResolveServiceResponse{Version: s.version()}
	for _, i := range s.instances {
		if registry.Matches(req, i) {
			response.Instances = append(response.Instances, i)
		}
	}
	slices.SortFunc(response.GetInstances(), func(a, b *flotillav1.Instance) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return response
}

// difference merges the changes that a client has missed. Unless its version was observed, it may have any instance that has changed.
func (s *service) difference(req *flotillav1.ResolveServiceRequest, changes []change, observed bool) proto.Message {
	had := make(map[string]bool, len(changes))
	for _, c := range slices.Backward(changes) { // an instance's first change describes what the client has
		had[c.id] = !observed || matches(req, c.before)
	}
	delete(had, "")
	response := &flotillav1.ResolveServiceResponse{Version: s.version(), BaseVersion: new(req.GetKnownVersion())}
	for _, id := range slices.Sorted(maps.Keys(had)) {
		if i := s.instances[id]; matches(req, i) {
			response.Instances = append(response.Instances, i)
		} else if had[id] {
			response.RemovedIds = append(response.RemovedIds, id)
		}
	}
	return response
}
