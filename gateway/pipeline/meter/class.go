package meter

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A Class is a kind of request. It determines which reserve, a small additional token bucket, can admit the request while its
// tenant is throttled.
type Class uint8

const (
	// Bulk requests have no reserve, so they are never admitted while the tenant is throttled.
	Bulk Class = iota
	// Read is a request that changes nothing, so its response can be discarded if it turns out to be large.
	Read
	// Write is a request that changes data and has a small response.
	Write
	// Unsized is a write whose size in bytes is known only after it has run, such as a put that returns or keeps the
	// previous value.
	Unsized
	// Receive is an Unsized write that delivers queue messages.
	Receive
	// Renewal renews leases.
	Renewal
	// Extension renews a visibility timeout, or a worker's progress deadline.
	Extension
	// Release is a request that gives up a lease, lock or partition, or that acknowledges or nacks messages. It has its own
	// reserve, because rejecting it would only cause more work.
	Release
	// events is the class of watch events.
	events
	classCount
)

// ClassOf returns the class of a request.
func ClassOf(op *procedure.Op, request proto.Message) Class {
	switch request.(type) {
	case *flotillav1.GetRequest: // the most frequent type, so it skips the slower checks below
		return Read
	case *flotillav1.KeepAliveRequest:
		return Renewal
	case *flotillav1.ExtendMessagesRequest, *flotillav1.ReportProgressRequest:
		return Extension
	case *flotillav1.RevokeLeaseRequest, *flotillav1.ReleaseLockRequest, *flotillav1.ResignRequest,
		*flotillav1.ReleasePartitionsRequest, *flotillav1.AckMessagesRequest, *flotillav1.NackMessagesRequest:
		return Release
	case *flotillav1.ReceiveMessagesRequest, *internalv1.SyncPushRequest:
		return Receive
	case *flotillav1.ExtendTTLRequest:
		return Unsized
	}
	if machine.ReadOnly(op, request) {
		return Read
	}
	for op, part := range machine.Parts(op, request) {
		if returnsData(op, part) || rewrites(part) {
			return Unsized
		}
	}
	return Write
}

// Rewrites reports whether a request asks to write stored values again, without sending them. Nacks are left out, because
// receiving their messages is already throttled.
func Rewrites(op *procedure.Op, request proto.Message) bool {
	for _, part := range machine.Parts(op, request) {
		if rewrites(part) {
			return true
		}
	}
	return false
}

func rewrites(part proto.Message) bool {
	switch part := part.(type) {
	case *flotillav1.PutRequest:
		return part.GetIgnoreValue()
	case *flotillav1.RedriveMessagesRequest, *flotillav1.RedriveMessageRequest, *flotillav1.RescheduleMessageRequest,
		*flotillav1.RollbackConfigRequest, *flotillav1.PauseScheduleRequest, *flotillav1.RunScheduleRequest:
		return true
	default:
		return false
	}
}

// returnsData reports whether one part of a write returns stored keys or values.
func returnsData(op *procedure.Op, part proto.Message) bool {
	switch part := part.(type) {
	case *flotillav1.TxnRequest:
		return false
	case interface{ GetPrevKv() bool }:
		return part.GetPrevKv()
	default:
		return op != nil && op.Reads()
	}
}

// hasAllowance reports whether requests of this class have an allowance in addition to the request rate.
func (c Class) hasAllowance() bool { return c == Renewal || c == Extension || c == Release }

// reserve returns the extra token bucket that can admit requests of this class while their tenant is throttled. The result is
// meaningless for Bulk, which has none.
func (c Class) reserve() reserve {
	return [...]reserve{
		Read: smallReserve, Write: smallReserve, Unsized: unsizedReserve, Receive: receiveReserve,
		Renewal: renewalReserve, Extension: extensionReserve, Release: releaseReserve, events: eventReserve,
	}[c]
}
