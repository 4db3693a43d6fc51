package queue

import (
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// present prepares a response for the caller. It runs at the gateway, so unlike the rest of the package it may change freely.
func present(response proto.Message, permissions tenancy.Permissions, namespace string) {
	switch r := response.(type) {
	case *flotillav1.SendMessagesResponse:
		rewordErrors(r.GetResults())
	case interface {
		GetResults() []*flotillav1.ReceiptResult
	}:
		rewordErrors(r.GetResults())
	case interface{ GetMessages() []*flotillav1.Message }:
		explainMessages(r.GetMessages()...)
	case *flotillav1.GetMessageResponse:
		explainMessages(r.GetMessage())
	case *flotillav1.GetJobResponse:
		explainJobs(r.GetJob())
		hideSummaries(permissions, namespace, r.GetJob())
	case *flotillav1.ListJobsResponse:
		explainJobs(r.GetJobs()...)
		hideSummaries(permissions, namespace, r.GetJobs()...)
	case *flotillav1.GetQueueResponse:
		hideDead(permissions, namespace, r.GetQueue())
	case *flotillav1.ListQueuesResponse:
		hideDead(permissions, namespace, r.GetQueues()...)
	}
}

// rewordErrors substitutes clearer texts for the errors of a batch's elements, whose stored texts never change (see elementError).
func rewordErrors[R interface{ GetError() *flotillav1.Error }](results []R) {
	for _, result := range results {
		if e := result.GetError(); e != nil {
			e.Message = refusal.Reword(e.GetMessage())
		}
	}
}

func explainMessages(messages ...*flotillav1.Message) {
	for _, m := range messages {
		if m.GetCause() != noCause {
			m.Reason, m.Cause = reason{cause: m.GetCause()}.sentence(), noCause
		}
	}
}

func explainJobs(jobs ...*flotillav1.Job) {
	for _, j := range jobs {
		if j.GetCause() != noCause {
			j.Reason, j.Cause = reason{cause: j.GetCause()}.sentence(), noCause
		}
		for _, f := range j.GetFailures() {
			f.Error, f.Cause = reason{f.GetError(), f.GetCause()}.sentence(), noCause
		}
	}
}

// hideDead hides the size of a dead-letter queue from a caller who may not see that queue. Without this, a caller could learn the
// size of any queue that it may send to, by configuring that queue as the dead-letter queue of one of its own queues.
func hideDead(permissions tenancy.Permissions, namespace string, queues ...*flotillav1.Queue) {
	for _, q := range queues {
		if !ShowsDead(permissions, namespace, q) {
			q.Dead = 0
		}
	}
}
