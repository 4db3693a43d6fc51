package peer

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
)

// encodeWatchAnswer converts a watch response to its wire format. The result shares memory with the events.
func encodeWatchAnswer(a *watch.Answer) *internalv1.WatchAnswer {
	p := &internalv1.WatchAnswer{
		WatchId: a.WatchID, All: a.All, Created: a.Created, Canceled: a.Canceled, Resume: uint64(a.Resume),
		Revision: uint64(a.Revision), Latest: uint64(a.Latest), Fragment: a.Fragment, PrevKv: a.PrevKV,
	}
	if a.Err != nil {
		p.Error = encodeError(a.Err)
	}
	if len(a.Events) > 0 {
		p.Events = make([]*flotillav1.Event, len(a.Events))
		for i, e := range a.Events {
			p.Events[i] = watch.EventProto(e, a.PrevKV)
		}
	}
	return p
}

// decodeWatchAnswer converts a watch response from its wire format. The result shares memory with the message.
func decodeWatchAnswer(node string, p *internalv1.WatchAnswer) watch.Answer {
	a := watch.Answer{
		WatchID: p.GetWatchId(), All: p.GetAll(), Created: p.GetCreated(), Canceled: p.GetCanceled(), Resume: mvcc.Revision(p.GetResume()),
		Revision: mvcc.Revision(p.GetRevision()), Latest: mvcc.Revision(p.GetLatest()), Fragment: p.GetFragment(), PrevKV: p.GetPrevKv(),
	}
	if p.GetError() != nil {
		a.Err = decodeError(node, p.GetError())
	}
	for _, e := range p.GetEvents() {
		a.Events = append(a.Events, watch.EventFrom(e))
	}
	return a
}

// encodeSpec converts a watch specification to its wire format.
func encodeSpec(spec *watch.Spec) *internalv1.WatchBegin {
	return &internalv1.WatchBegin{
		WatchId: spec.ID, Start: spec.Start, End: spec.End, From: uint64(spec.From), PrevKv: spec.PrevKV,
		NoPut: spec.NoPut, NoDelete: spec.NoDelete, Fragment: spec.Fragment, Contiguous: spec.Contiguous, Progress: spec.Progress,
		Resumes: spec.Resumes,
	}
}

// decodeSpec converts a watch specification from its wire format.
func decodeSpec(p *internalv1.WatchBegin) watch.Spec {
	return watch.Spec{
		ID: p.GetWatchId(), Start: p.GetStart(), End: p.GetEnd(), From: mvcc.Revision(p.GetFrom()), PrevKV: p.GetPrevKv(),
		NoPut: p.GetNoPut(), NoDelete: p.GetNoDelete(), Fragment: p.GetFragment(), Contiguous: p.GetContiguous(), Progress: p.GetProgress(),
		Resumes: p.GetResumes(),
	}
}
