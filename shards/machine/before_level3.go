package machine

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// predatesFairAnswers reports whether stored responses belong to no namespace, so that the shard evicts its oldest first. A
// command without a namespace is not rejected either.
func (m *Machine) predatesFairAnswers() bool { return m.ShardLevel() < 3 }

// ungroupedAnswers returns the current entry's responses as one list.
func (r *requestIndex) ungroupedAnswers() []*internalv1.RequestAnswer {
	answers := make([]*internalv1.RequestAnswer, len(r.pending.list))
	for i, p := range r.pending.list {
		answers[i] = p.answer
	}
	return answers
}
