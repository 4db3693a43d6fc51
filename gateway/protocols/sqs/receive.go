package sqs

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// encodingAttribute names a message attribute that is set to "base64" when the body had to be encoded. This happens if a body
// that was sent through QueueService contains characters that SQS forbids.
const encodingAttribute = "flotilla.encoding"

const receiveAction = "ReceiveMessage"

type receiveResult struct {
	Messages []received `json:",omitempty" xml:"Message"`
}

type received struct {
	MessageID              string `json:"MessageId" xml:"MessageId"`
	ReceiptHandle          string
	MD5OfBody              string
	Body                   string
	Attributes             attributes        `json:",omitempty" xml:"Attribute"`
	MD5OfMessageAttributes string            `json:",omitempty" xml:",omitempty"`
	MessageAttributes      messageAttributes `json:",omitempty" xml:"MessageAttribute"`
}

func checkVisibility(given *int) error {
	if given != nil && (*given < 0 || *given > visibilityMax) {
		return invalid(visibilityTimeout, *given, "Must be >= 0 and <= 43200, if provided.")
	}
	return nil
}

func (req *request) checkReceive() error {
	if n := req.MaxNumberOfMessages; n != nil && (*n < 1 || *n > entriesMax) {
		return invalid("MaxNumberOfMessages", *n, "Must be between 1 and 10, if provided.")
	}
	if n := req.WaitTimeSeconds; n != nil && (*n < 0 || *n > int(waitMax/time.Second)) {
		return invalid("WaitTimeSeconds", *n, "Must be >= 0 and <= 20, if provided.")
	}
	return cmp.Or(checkVisibility(req.VisibilityTimeout), checkLabel("ReceiveRequestAttemptId", req.ReceiveRequestAttemptID))
}

// secondsOr converts an optional number of seconds to a duration. It returns the fallback duration if the number is nil.
func secondsOr(given *int, otherwise time.Duration) time.Duration {
	if given == nil {
		return otherwise
	}
	return seconds(*given)
}

func (c *call) receiveMessage(ctx context.Context, name string, req *request) (result, error) {
	if err := req.checkReceive(); err != nil {
		return nil, err
	}

	var response receiveResult
	begin := time.Now()
	err := c.admitReceive(ctx, name, req)
	if err == nil {
		err = c.withQueue(ctx, name, tenancy.ActionQueueReceive, func(q known, _ bool) error {
			// This function runs again if the queue changes, so subtract the time already spent waiting.
			wait := max(0, secondsOr(req.WaitTimeSeconds, q.wait)-time.Since(begin).Truncate(time.Second))
			receive := func(ctx context.Context) error {
				messages, err := c.receive(ctx, name, q, req, wait)
				for _, m := range messages {
					response.Messages = append(response.Messages, c.toReceived(name, q, m, req))
				}
				return err
			}
			if wait == 0 {
				return receive(ctx)
			}
			return intercept.Block(ctx, c.RequestBytes, receive)
		})
	}

	if errors.Is(err, shards.ErrStopping) {
		return response, nil // return no messages, so that the client polls again and reaches another node
	}
	return response, err
}

func (c *call) receive(ctx context.Context, name string, q known, req *request, wait time.Duration) ([]*flotillav1.Message, error) {
	limit, visibility := 1, secondsOr(req.VisibilityTimeout, q.visibility)
	if req.MaxNumberOfMessages != nil {
		limit = *req.MaxNumberOfMessages
	}

	ask := func(requestID string, wait time.Duration) ([]*flotillav1.Message, error) {
		for {
			response, err := route.Do[*flotillav1.ReceiveMessagesResponse](ctx, c.exec, &flotillav1.ReceiveMessagesRequest{
				Namespace: c.namespace, RequestId: requestID, Queue: name, Limit: uint32(limit), Wait: durationpb.New(wait), Visibility: durationpb.New(visibility),
				IfVersion: q.version, Runs: true, Dated: true, SqsRules: true,
			})
			if requestID == "" || !response.GetOver() && !refusedFor(err, flotillav1.Reason_REASON_REQUEST_ID_REUSED) {
				return response.GetMessages(), err
			}
			requestID = "" // the earlier receive with this ID cannot be replayed, so start a new one
		}
	}

	var messages []*flotillav1.Message
	var err error
	attempted := req.ReceiveRequestAttemptID != nil && q.fifo
	if attempted {
		messages, err = c.whenReady(ctx, name, wait, func() ([]*flotillav1.Message, error) {
			return ask(requestIDOf(*req.ReceiveRequestAttemptID, q.version), 0)
		})
	} else {
		messages, err = ask(c.requestID(q.version), wait)
	}

	// Set the visibility timeout again, with a separate request, in two cases. If the timeout is 0, the next receive must get the
	// same messages, even if the shard has not processed their expiry yet. If the client sent an attempt ID, this receive may be
	// a replay of an earlier one, and SQS restarts the timeout on a replay. Errors are ignored, because they only affect when the
	// messages are redelivered.
	if len(messages) > 0 && (visibility == 0 || attempted) {
		receipts := make([]string, len(messages))
		for i, m := range messages {
			receipts[i] = m.GetReceipt()
		}
		_, _ = c.hide(ctx, name, receipts, visibility)
	}
	return messages, err
}

// whenReady repeats the given receive function until it returns messages or the wait time is over. Between attempts, it waits
// with a separate AwaitMessages request. The receive request cannot do the waiting, because all requests with the same attempt ID
// must be identical, and the remaining wait time would differ.
func (c *call) whenReady(ctx context.Context, name string, wait time.Duration, receive func() ([]*flotillav1.Message, error)) ([]*flotillav1.Message, error) {
	for until := time.Now().Add(wait); ; {
		messages, err := receive()
		left := time.Until(until)
		if err != nil || len(messages) > 0 || left <= 0 {
			return messages, err
		}
		if _, err := route.Do[*flotillav1.AwaitMessagesResponse](ctx, c.exec, &flotillav1.AwaitMessagesRequest{Namespace: c.namespace, Queue: name, Wait: durationpb.New(left)}); err != nil {
			return nil, err
		}
	}
}

// toReceived converts a QueueService message to its SQS form, with the attributes that the request asks for.
func (c *call) toReceived(name string, q known, m *flotillav1.Message, req *request) received {
	converted := received{
		MessageID: c.messageID(m.GetId()), ReceiptHandle: c.handleOf(name, m), Body: string(m.GetBody()),
		MessageAttributes: attributesIn(m.GetAttributes(), req.wantsAttribute),
	}
	if _, forbidden := forbiddenIn(converted.Body); forbidden {
		converted.Body = blob(m.GetBody()).String()
		converted.MessageAttributes[encodingAttribute] = messageAttribute{DataType: "String", StringValue: "base64"}
	}
	converted.MD5OfBody, converted.MD5OfMessageAttributes = md5Of([]byte(converted.Body)), converted.MessageAttributes.md5()
	if wanted := slices.Concat(req.AttributeNames, req.MessageSystemAttributeNames); len(wanted) > 0 {
		converted.Attributes = c.systemAttributes(q, m)
		maps.DeleteFunc(converted.Attributes, func(name, value string) bool {
			return value == "" || !slices.Contains(wanted, "All") && !slices.Contains(wanted, name)
		})
	}
	return converted
}

// wantsAttribute reports whether an attribute was requested by name, by a prefix with ".*", or by a wildcard.
func (req *request) wantsAttribute(name string) bool {
	return slices.ContainsFunc(req.MessageAttributeNames, func(wanted string) bool {
		prefix, open := strings.CutSuffix(wanted, ".*")
		return wanted == "All" || wanted == "*" || wanted == name || open && strings.HasPrefix(name, prefix)
	})
}

// systemAttributes returns a message's SQS system attributes. Missing values are "".
func (c *call) systemAttributes(q known, m *flotillav1.Message) attributes {
	ms := func(t *timestamppb.Timestamp) string { return strconv.FormatInt(t.AsTime().UnixMilli(), 10) }
	all := attributes{
		"SenderId":                         cmp.Or(m.GetAttributes()[senderAttribute], c.account()),
		"SentTimestamp":                    ms(m.GetSentAt()),
		"ApproximateFirstReceiveTimestamp": ms(m.GetFirstDeliveredAt()),
		"ApproximateReceiveCount":          strconv.Itoa(int(m.GetDeadDeliveries() + m.GetDeliveries())),
		"MessageGroupId":                   m.GetGroup(),
		traceHeader:                        m.GetAttributes()[traceAttribute],
	}
	if q.fifo {
		all["SequenceNumber"], all["MessageDeduplicationId"] = sequenceNumber(m.GetId()), m.GetAttributes()[dedupAttribute]
	}
	if from := m.GetDeadFrom(); from != "" {
		all["DeadLetterQueueSourceArn"] = c.arnOf(from)
		// As in SQS, a dead letter gets a new deduplication ID. With the original ID, it would be dropped as a duplicate if a
		// client resent it to its source queue.
		if q.fifo {
			all["MessageDeduplicationId"] = c.messageID(m.GetId())
		}
	}
	return all
}
