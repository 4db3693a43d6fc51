package sqs

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// sent is the result of sending one message.
type sent struct {
	MessageID                    string `json:"MessageId,omitempty" xml:"MessageId,omitempty"`
	MD5OfMessageBody             string `json:",omitempty"          xml:",omitempty"`
	MD5OfMessageAttributes       string `json:",omitempty"          xml:",omitempty"`
	MD5OfMessageSystemAttributes string `json:",omitempty"          xml:",omitempty"`
	SequenceNumber               string `json:",omitempty"          xml:",omitempty"`
}

func (e *entry) size() int { return len(e.MessageBody) + e.MessageAttributes.size() }

const notForThisType = "The request include parameter that is not valid for this queue type."

func (c *call) sendMessage(ctx context.Context, name string, req *request) (result, error) {
	var results []sent
	err := c.withQueue(ctx, name, tenancy.ActionQueueSend, func(q known, _ bool) (err error) {
		if req.size() > q.messageBytesMax {
			return tooLong(q.messageBytesMax)
		}
		errs := []error{cmp.Or(req.checkMessage(q), req.checkOrder(q, missingParameter))}
		if errs[0] != nil {
			return errs[0]
		}
		results, err = c.send(ctx, name, q, []entry{req.entry}, errs)
		return cmp.Or(err, errs[0])
	})
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

func (c *call) sendBatch(ctx context.Context, name string, req *request) (result, error) {
	if err := c.checkBatch(req.Entries); err != nil {
		return nil, err
	}

	bytes := 0
	for i := range req.Entries {
		bytes += req.Entries[i].size()
	}
	if bytes > messageBytesMax {
		return nil, batchTooLong.with("Batch requests cannot be longer than %d bytes. You have sent %d bytes.", messageBytesMax, bytes)
	}

	var results []sent
	errs := make([]error, len(req.Entries))
	err := c.withQueue(ctx, name, tenancy.ActionQueueSend, func(q known, fresh bool) (err error) {
		for i := range req.Entries {
			e := &req.Entries[i]
			if err := e.checkOrder(q, invalidParameter); err != nil { // this kind of error fails the whole batch
				return err
			}
			if errs[i] = e.checkMessage(q); e.size() > q.messageBytesMax {
				errs[i] = invalidParameter.with("One or more parameters cannot be validated. Reason: Message must be shorter than %d bytes.", q.messageBytesMax)
			}
		}
		switch {
		case slices.Contains(errs, nil):
			results, err = c.send(ctx, name, q, req.Entries, errs)
		case !fresh:
			err = errUnconfirmed
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return c.batchOf(req.Entries, errs, results), nil
}

// checkOrder checks the fields that a FIFO queue requires. noGroup is the error type to use for a missing message group ID,
// because SQS uses different types for single sends and for batches.
func (e *entry) checkOrder(q known, noGroup kind) error {
	switch {
	case q.fifo && e.MessageGroupID == nil:
		return noGroup.with("The request must contain the parameter MessageGroupId.")
	case q.fifo && e.MessageDeduplicationID == nil && !q.dedupByContent:
		return invalidParameter.with("The queue should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly")
	}
	return nil
}

// checkMessage validates a message, except for its size and the fields that checkOrder covers.
func (e *entry) checkMessage(q known) error {
	r, forbidden := forbiddenIn(e.MessageBody)
	switch delay := e.DelaySeconds; {
	case e.MessageBody == "":
		return missing("MessageBody")
	case forbidden:
		return invalidContents.with("Invalid binary character '#x%X' was found in the message body, the set of allowed characters is %s", r, allowedCharactersShown)
	case delay != nil && (*delay < 0 || *delay > delayMax):
		return invalid(delaySeconds, *delay, "DelaySeconds must be >= 0 and <= 900.")
	case delay != nil && *delay != 0 && q.fifo:
		return invalid(delaySeconds, *delay, notForThisType)
	}

	if err := cmp.Or(checkLabel("MessageDeduplicationId", e.MessageDeduplicationID), checkLabel("MessageGroupId", e.MessageGroupID), e.MessageAttributes.check()); err != nil {
		return err
	}
	if e.MessageDeduplicationID != nil && !q.fifo {
		return invalid("MessageDeduplicationId", *e.MessageDeduplicationID, notForThisType)
	}

	for name, a := range e.MessageSystemAttributes {
		if name != traceHeader {
			return invalidParameter.with("Message system attribute name '%s' is invalid.", name)
		}
		if a.DataType != "String" || !isTrace(a.StringValue) {
			return invalidParameter.with("Message system attribute '%s' must contain a value of type 'String', of up to %d bytes.", name, traceBytesMax)
		}
	}
	return nil
}

func isTrace(text string) bool {
	_, forbidden := forbiddenIn(text)
	return text != "" && len(text) <= traceBytesMax && !forbidden
}

// send sends the valid entries to the queue in one commit. errs has one element per entry, and entries that already have an error
// are skipped. If the queue rejects an entry, send stores the error in errs.
func (c *call) send(ctx context.Context, name string, q known, entries []entry, errs []error) ([]sent, error) {
	var messages []*flotillav1.NewMessage
	var places []int
	for i := range entries {
		if errs[i] == nil {
			messages, places = append(messages, c.newMessage(q, &entries[i])), append(places, i)
		}
	}

	sendAs := func(requestID string) (*flotillav1.SendMessagesResponse, error) {
		return route.Do[*flotillav1.SendMessagesResponse](ctx, c.exec, &flotillav1.SendMessagesRequest{
			Namespace: c.namespace, RequestId: requestID, Queue: name, Messages: messages, IfVersion: q.version, Large: true,
		})
	}
	requestID := c.requestID(q.version)
	response, err := sendAs(requestID)

	// There are two cases in which the messages are sent again without a request ID. First, a client's retry may have a different
	// trace header, in which case the shard rejects the ID as reused for a different request. Second, if no message was added,
	// the response may be a stored "queue full" error from an earlier attempt, although the queue has space again.
	addedNone := err == nil && !slices.ContainsFunc(response.GetResults(), func(r *flotillav1.SendResult) bool { return r.GetError() == nil })
	if addedNone && requestID != "" || refusedFor(err, flotillav1.Reason_REASON_REQUEST_ID_REUSED) {
		response, err = sendAs("")
	}
	if err != nil {
		return nil, err
	}

	results := make([]sent, len(entries))
	for j, r := range response.GetResults() {
		i, e := places[j], &entries[places[j]]
		if r.GetError() != nil {
			errs[i] = apierr.FromProto(r.GetError())
			continue
		}
		results[i] = sent{
			MessageID: c.messageID(r.GetId()), MD5OfMessageBody: md5Of(messages[j].GetBody()),
			MD5OfMessageAttributes: e.MessageAttributes.md5(), MD5OfMessageSystemAttributes: e.MessageSystemAttributes.md5(),
		}
		if q.fifo {
			results[i].SequenceNumber = sequenceNumber(r.GetId())
		}
	}
	return results, nil
}

// newMessage converts a validated entry.
func (c *call) newMessage(q known, e *entry) *flotillav1.NewMessage {
	m := &flotillav1.NewMessage{Body: []byte(e.MessageBody), Attributes: e.MessageAttributes.stored()}
	m.Attributes[senderAttribute] = auth.AccessKeyID(c.principal.KeyID)
	if trace := cmp.Or(e.MessageSystemAttributes[traceHeader].StringValue, c.request.Header.Get("X-Amzn-Trace-Id")); isTrace(trace) {
		m.Attributes[traceAttribute] = trace
	}
	if e.MessageGroupID != nil {
		m.Group = *e.MessageGroupID
	}

	if !q.fifo {
		if e.DelaySeconds != nil {
			m.Delay = durationpb.New(seconds(*e.DelaySeconds))
		}
		return m
	}

	if e.MessageDeduplicationID != nil {
		m.DedupId = *e.MessageDeduplicationID
	} else {
		m.DedupId = hashOf(m.GetBody())
	}
	m.Attributes[dedupAttribute] = m.GetDedupId()
	if !q.dedupByGroup && !q.dedupScopeChanged {
		return m
	}

	// To deduplicate per message group, hash the group ID together with the deduplication ID. The space between them is an
	// unambiguous separator, because neither ID can contain a space.
	current, other := m.GetDedupId(), hashOf([]byte(m.GetGroup()+" "+m.GetDedupId()))
	if q.dedupByGroup {
		current, other = other, current
	}
	// Messages that were sent before DeduplicationScope was changed are recorded under the ID form of the previous scope, so the
	// shard has to check both forms.
	if m.DedupId = current; q.dedupScopeChanged {
		m.FormerDedupId = other
	}
	return m
}
