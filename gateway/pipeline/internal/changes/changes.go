// Package changes describes what a request changes in a namespace, for the audit log. A description has names and
// numbers, but never a value, a message body or a document's content.
package changes

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// nameBytesMax limits a name before it is quoted, so that a subject fits in the 1 KiB of an audit log filter.
const nameBytesMax = 250

// A Change is the content of one audit log entry.
type Change struct {
	// Act is the operation's RPC, such as "KVService.Put", whichever protocol or transaction it came in.
	Act             string
	Subject, Detail string
	// Conditional means that it is in a branch of a transaction that may not have run.
	Conditional bool
}

// Of returns the changes that a request made. If response is nil, it returns all that the request can make.
//
// Reads have no changes. Neither has the traffic of a running process, such as holding leases and locks, receiving
// messages, checking rate limits or working on partitions.
func Of(req, response proto.Message) []Change {
	txn, ok := req.(*flotillav1.TxnRequest)
	if !ok {
		c := describe(req)
		if c.Detail == "" || changedNothing(response) {
			return nil
		}
		c.Act = methodOf(req)
		return []Change{c}
	}
	var list []Change
	result, known := response.(*flotillav1.TxnResponse)
	if !known {
		mvcc.VisitInside(txn, func(part proto.Message) bool {
			if _, nested := part.(*flotillav1.TxnRequest); !nested {
				list = append(list, Of(part, nil)...)
			}
			return true
		})
		for i := range list {
			list[i].Conditional = true
		}
		return list
	}
	branch := txn.GetFailure()
	if result.GetSucceeded() {
		branch = txn.GetSuccess()
	}
	for i, part := range branch {
		var partResponse proto.Message
		if i < len(result.GetResponses()) {
			partResponse = mvcc.Chosen(result.GetResponses()[i])
		}
		list = append(list, Of(mvcc.RequestOf(part), partResponse)...)
	}
	return list
}

func describe(req proto.Message) Change {
	switch r := req.(type) {
	case *flotillav1.PutRequest:
		return change(r.GetKey(), "key written")
	case *flotillav1.AddRequest:
		return change(r.GetKey(), "counter changed")
	case *flotillav1.ExtendTTLRequest:
		return change(r.GetKey(), "TTL extended")
	case *flotillav1.DeleteRequest:
		return deletion(r)
	case *flotillav1.CompactRequest:
		return change("history", "compacted to revision %d", r.GetRevision())
	case *flotillav1.RevokeLeaseRequest:
		return change(strconv.FormatInt(r.GetId(), 10), "lease revoked")

	case *flotillav1.PublishConfigRequest:
		return change(r.GetName(), "document published%s", either(r.GetRollout() != nil, " as a rollout", ""))
	case *flotillav1.RollbackConfigRequest:
		return change(r.GetName(), "document rolled back")
	case *flotillav1.SetRolloutRequest:
		return change(r.GetName(), "rollout of version %d set", r.GetRollout().GetVersion())
	case *flotillav1.EndRolloutRequest:
		return change(r.GetName(), "rollout of version %d %s", r.GetVersion(), either(r.GetPromote(), "promoted", "aborted"))
	case *flotillav1.DeleteConfigRequest:
		return change(r.GetName(), "document deleted")

	case *flotillav1.SendMessagesRequest:
		return change(r.GetQueue(), "messages sent: %d", len(r.GetMessages()))
	case *flotillav1.AckMessagesRequest:
		return change(r.GetQueue(), "messages acknowledged: %d", len(r.GetReceipts()))
	case *flotillav1.NackMessagesRequest:
		if r.GetDeadLetter() {
			return change(r.GetQueue(), "messages dead-lettered: %d", len(r.GetReceipts()))
		}
	case *flotillav1.SetQueueRequest:
		return change(r.GetQueue(), "queue settings set")
	case *flotillav1.PurgeQueueRequest:
		return change(r.GetQueue(), "queue %s", either(r.GetRemove(), "deleted", "purged"))
	case *flotillav1.RedriveMessagesRequest:
		return change(r.GetQueue(), "messages redriven%s", destination(r.GetTo()))
	case *flotillav1.RedriveMessageRequest:
		return change(r.GetQueue(), "message %d redriven%s", r.GetId(), destination(r.GetTo()))
	case *flotillav1.CancelMessageRequest:
		return change(r.GetQueue(), "message %d deleted", r.GetId())
	case *flotillav1.RescheduleMessageRequest:
		return change(r.GetQueue(), "message %d rescheduled", r.GetId())
	case *flotillav1.ResumeGroupRequest:
		return change(r.GetQueue(), "message group resumed%s", either(r.GetSkip(), ", skipping a message", ""))
	case *flotillav1.PauseQueueRequest:
		return change(r.GetQueue(), "%s paused", queueOrGroup(r.Group))
	case *flotillav1.UnpauseQueueRequest:
		return change(r.GetQueue(), "%s unpaused", queueOrGroup(r.Group))
	case *flotillav1.SetGroupLimitsRequest:
		return change(r.GetQueue(), "limits of message group %s set", printable(r.GetGroup()))

	case *flotillav1.PutScheduleRequest:
		return change(r.GetSchedule().GetName(), "schedule set")
	case *flotillav1.PauseScheduleRequest:
		return change(r.GetName(), "schedule %s", either(r.GetResume(), "resumed", "paused"))
	case *flotillav1.RunScheduleRequest:
		return change(r.GetName(), "schedule run")
	case *flotillav1.DeleteScheduleRequest:
		return change(r.GetName(), "schedule deleted")

	case *flotillav1.SetServiceRequest:
		return change(r.GetService(), "service settings set")
	case *flotillav1.RegisterInstanceRequest:
		return change(r.GetInstance().GetService(), "instance %s registered", printable(r.GetInstance().GetId()))
	case *flotillav1.SetHealthRequest:
		return change(r.GetService(), "health of instance %s set", printable(r.GetId()))
	case *flotillav1.DeregisterInstanceRequest:
		return change(r.GetService(), "instance %s deregistered", printable(r.GetId()))

	case *flotillav1.SetWorkGroupRequest:
		return change(r.GetName(), "work group settings set")
	case *flotillav1.DeleteWorkGroupRequest:
		return change(r.GetName(), "work group deleted")

	case *flotillav1.ResetRateLimitRequest:
		return change(r.GetName(), "rate limit reset")
	}
	return Change{}
}

func deletion(r *flotillav1.DeleteRequest) Change {
	keys := r.GetRange()
	switch start, end, _ := mvcc.Bounds(keys); {
	case keys == nil:
		return change(r.GetKey(), "key deleted")
	case len(keys.GetPrefix()) > 0 && len(keys.GetStart())+len(keys.GetEnd()) == 0:
		return change(keys.GetPrefix(), "keys with this prefix deleted")
	case len(end) > 0:
		return change(start, "keys deleted from here to before %s", printable(end))
	default:
		return change(start, "keys deleted from here to the end")
	}
}

// changedNothing reports whether a response says that there was nothing to change.
func changedNothing(response proto.Message) bool {
	switch r := response.(type) {
	case *flotillav1.DeleteResponse:
		return r.GetDeleted() == 0
	case *flotillav1.DeregisterInstanceResponse:
		return !r.GetDeregistered()
	case *flotillav1.ResumeGroupResponse:
		return !r.GetResumed()
	case *flotillav1.PauseQueueResponse:
		return r.GetAlreadyPaused()
	case *flotillav1.UnpauseQueueResponse:
		return !r.GetWasPaused()
	case interface{ GetDeleted() bool }:
		return !r.GetDeleted()
	}
	return false
}

// methodOf returns the name of a request's RPC. Each is declared in the same file as its request, except for the queue controls.
func methodOf(req proto.Message) string {
	message := req.ProtoReflect().Descriptor()
	file := message.ParentFile()
	if file == flotillav1.File_flotilla_v1_queue_control_proto {
		file = flotillav1.File_flotilla_v1_queue_proto
	}
	return string(file.Services().Get(0).Name()) + "." + strings.TrimSuffix(string(message.Name()), "Request")
}

func change[N string | []byte](name N, format string, args ...any) Change {
	return Change{Subject: printable(name), Detail: fmt.Sprintf(format, args...)}
}

// printable truncates a name, and quotes it unless it is plain text. Keys can contain any bytes, but entries must be UTF-8.
func printable[N string | []byte](name N) string {
	text, more := string(name), ""
	if len(text) > nameBytesMax {
		end := nameBytesMax
		for end > nameBytesMax-utf8.UTFMax && !utf8.RuneStart(text[end]) {
			end--
		}
		text, more = text[:end], "..."
	}
	if text == "" || !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		text = strconv.Quote(text)
	}
	return text + more
}

func queueOrGroup(group *string) string {
	if group == nil {
		return "queue"
	}
	return "message group " + printable(*group)
}

func destination(queue string) string { return either(queue == "", "", " to "+printable(queue)) }

func either(condition bool, yes, no string) string {
	if condition {
		return yes
	}
	return no
}
