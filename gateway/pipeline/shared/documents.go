package shared

import (
	"encoding/binary"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/config"
)

// retiredMax is how many versions of a document are kept after they were last served, as the bases of deltas. Promoting a version
// that replaces a rollout retires two at once.
const retiredMax = 2

// documents is the state of a copy of the documents that are watched together.
type documents struct {
	names []string
	// states is in the order of names. It is empty until the first complete update.
	states []*internalv1.ConfigState
	// versions has the served and the retired versions by serial.
	versions map[uint64]*flotillav1.ConfigDocument
	// retired lists the serials of each document's retired versions, oldest first.
	retired map[string][]uint64
	// incomplete is true if a version that is served is missing from versions.
	incomplete bool
	size       int
}

func newDocuments(names []string) *documents {
	return &documents{names: slices.Clone(names), versions: make(map[uint64]*flotillav1.ConfigDocument), retired: make(map[string][]uint64)}
}

func (d *documents) clear() { *d = *newDocuments(d.names) }

func (d *documents) bytes() int { return d.size }

func (d *documents) query() (request proto.Message, large bool) {
	if !d.incomplete {
		return &internalv1.ReadServedRequest{Names: d.names, StatesOnly: true}, false
	}
	return &internalv1.ReadServedRequest{Names: d.names, KnownSerials: slices.Sorted(maps.Keys(d.versions))}, true
}

func (d *documents) wait() proto.Message {
	return &internalv1.ReadServedRequest{Names: d.names, KnownStates: d.states, StatesOnly: true}
}

func (d *documents) update(response proto.Message) (changed, complete bool) {
	read, _ := response.(*internalv1.ReadServedResponse)
	for _, version := range read.GetDocuments() {
		d.versions[version.GetSerial()] = version
	}
	missing := func(serial uint64) bool { return serial != 0 && d.versions[serial] == nil }
	d.incomplete = slices.ContainsFunc(read.GetStates(), func(state *internalv1.ConfigState) bool {
		return missing(state.GetCurrentSerial()) || missing(state.GetRollout().GetSerial())
	})
	complete = !d.incomplete
	changed = complete && !slices.EqualFunc(d.states, read.GetStates(), func(a, b *internalv1.ConfigState) bool { return proto.Equal(a, b) })
	if changed {
		d.states = read.GetStates()
		d.retire()
	}
	if changed || len(read.GetDocuments()) > 0 {
		d.size = 0
		for _, version := range d.versions {
			d.size += proto.Size(version)
		}
		for _, state := range d.states {
			d.size += responseBytes + proto.Size(state)
		}
	}
	return changed, complete
}

// retire marks the versions that are no longer served, and drops the oldest of them.
func (d *documents) retire() {
	served := make(map[uint64]bool)
	for _, state := range d.states {
		served[state.GetCurrentSerial()], served[state.GetRollout().GetSerial()] = true, true
	}
	for _, serial := range slices.Sorted(maps.Keys(d.versions)) {
		if name := d.versions[serial].GetName(); !served[serial] && !slices.Contains(d.retired[name], serial) {
			d.retired[name] = append(d.retired[name], serial)
		}
	}
	for name, serials := range d.retired {
		serials = slices.DeleteFunc(serials, func(serial uint64) bool { return served[serial] })
		for ; len(serials) > retiredMax; serials = serials[1:] {
			delete(d.versions, serials[0])
		}
		d.retired[name] = serials
	}
}

// An update is a document for which a client is served another version than it has.
type update struct {
	// index is the document's position in the request.
	index int
	// to is nil if no version is served. from is the client's version if it can be the base of a delta, and nil otherwise.
	from, to *flotillav1.ConfigDocument
}

func (d *documents) updates(req *flotillav1.FetchConfigsRequest) (updates []update) {
	for i, state := range d.states {
		_, serial := config.Served(d.names[i], state, req.GetSubject(), req.GetLabels())
		u := update{index: i, to: d.versions[serial]}
		if i < len(req.GetKnownSerials()) {
			known := req.GetKnownSerials()[i]
			if known == serial {
				continue
			}
			if from := d.versions[known]; req.GetAcceptChanges() && from.GetName() == d.names[i] {
				u.from = from
			}
		}
		updates = append(updates, u)
	}
	return updates
}

func (d *documents) ready(w *Watcher) bool {
	req, _ := w.request.(*flotillav1.FetchConfigsRequest)
	return len(d.states) == 0 || len(d.updates(req)) > 0
}

func (d *documents) plan(request proto.Message) (plan, error) {
	req, _ := request.(*flotillav1.FetchConfigsRequest)
	updates := d.updates(req)
	selection, total := binary.AppendVarint(nil, int64(req.GetForm())), 0
	for _, u := range updates {
		for _, number := range []uint64{uint64(u.index), u.from.GetSerial(), u.to.GetSerial()} {
			selection = binary.AppendUvarint(selection, number)
		}
		total += len(u.to.GetBody()) + len(u.to.GetJson())
	}
	if len(d.states) == 0 || total > config.FetchBytesMax && len(updates) > 1 {
		return plan{}, ErrBypass
	}
	return plan{
		key: responseKey{selection: string(selection), compression: req.GetCompression()}, inputBytes: total,
		wrap: func(compressed []byte) proto.Message { return &flotillav1.FetchConfigsResponse{Compressed: compressed} },
		build: func() proto.Message {
			response := &flotillav1.FetchConfigsResponse{}
			for _, u := range updates {
				response.Documents = append(response.Documents, u.document(d.names[u.index], req.GetForm()))
			}
			return response
		},
	}, nil
}

// document returns the new version in the form that the client needs, as a delta if that is much smaller.
func (u update) document(name string, form flotillav1.ConfigForm) *flotillav1.ConfigDocument {
	if u.to == nil {
		return &flotillav1.ConfigDocument{Name: name}
	}
	sent := proto.CloneOf(u.to)
	sent.Body, sent.Json = config.InForm(u.to, form)
	if u.from == nil {
		return sent
	}
	// The server may have sent both forms of the known version, but the client has at least these.
	knownBody, knownJSON := config.InForm(u.from, form)
	delta := &flotillav1.ConfigDelta{Body: edits(knownBody, sent.GetBody()), Json: edits(knownJSON, sent.GetJson())}
	if proto.Size(delta) < (len(sent.GetBody())+len(sent.GetJson()))/2 {
		sent.Body, sent.Json, sent.Delta = nil, nil, delta
	}
	return sent
}
