package sqs

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
)

// These are the names of the SQS queue attributes.
const (
	delaySeconds       = "DelaySeconds"
	visibilityTimeout  = "VisibilityTimeout"
	retentionPeriod    = "MessageRetentionPeriod"
	maximumSize        = "MaximumMessageSize"
	receiveWait        = "ReceiveMessageWaitTimeSeconds"
	redrivePolicy      = "RedrivePolicy"
	redriveAllowPolicy = "RedriveAllowPolicy"
	policy             = "Policy"
	fifoQueue          = "FifoQueue"
	contentDedup       = "ContentBasedDeduplication"
	dedupScope         = "DeduplicationScope"
	throughputLimit    = "FifoThroughputLimit"
	managedEncryption  = "SqsManagedSseEnabled"
	kmsKey             = "KmsMasterKeyId"
	kmsReuse           = "KmsDataKeyReusePeriodSeconds"
	createdTime        = "CreatedTimestamp"
	modifiedTime       = "LastModifiedTimestamp"
)

// These are the names of the queue notes (key-value metadata on a queue) that hold internal state instead of an SQS attribute.
const (
	// targetARN is the dead-letter queue's ARN as the caller wrote it, if that differs from the ARN that this server generates.
	targetARN = "deadLetterTargetArn"
	// scopeChanged is set once DeduplicationScope has been changed.
	scopeChanged = "dedupScopeChanged"
)

// These are the limits and defaults that SQS defines.
const (
	messageBytesMax   = 1 << 20
	waitMax           = 20 * time.Second
	delayMax          = 900        // seconds
	visibilityMax     = 12 * 3600  // seconds
	retentionDefault  = 4 * 86_400 // seconds
	visibilityDefault = 30 * time.Second
)

// notePrefix is prepended to an attribute's name to form the name of the queue note that stores it.
const notePrefix = "sqs."

// A rule defines the valid values of a queue attribute.
type rule struct {
	// For a numeric attribute, least and most are its minimum and maximum. For an enumerated attribute, words lists the
	// allowed values. Any other attribute accepts any text, and is removed when it is set to "".
	least, most int
	words       []string
	// byDefault is the attribute's default value. It applies to attributes that are stored in queue notes, if the note is
	// missing.
	byDefault string
	fifoOnly  bool
}

// rules has an entry for each attribute that clients can set.
//
//nolint:gochecknoglobals // a read-only table
var rules = map[string]rule{
	delaySeconds:       {most: delayMax},
	visibilityTimeout:  {most: visibilityMax},
	retentionPeriod:    {least: 60, most: 14 * 86_400},
	maximumSize:        {least: 1024, most: messageBytesMax, byDefault: strconv.Itoa(messageBytesMax)},
	receiveWait:        {most: int(waitMax / time.Second), byDefault: "0"},
	redrivePolicy:      {},
	redriveAllowPolicy: {},
	policy:             {},
	fifoQueue:          {words: []string{"true"}, byDefault: "true", fifoOnly: true},
	contentDedup:       {words: []string{"true", "false"}, byDefault: "false", fifoOnly: true},
	dedupScope:         {words: []string{"queue", "messageGroup"}, byDefault: "queue", fifoOnly: true},
	throughputLimit:    {words: []string{"perQueue", "perMessageGroupId"}, byDefault: "perQueue", fifoOnly: true},
	managedEncryption:  {words: []string{"true", "false"}, byDefault: "true"},
	kmsKey:             {},
	kmsReuse:           {least: 60, most: 86_400, byDefault: "300"},
}

// spell normalizes a value to the form in which it is stored and returned. ok is false if the value is invalid.
func (r rule) spell(value string) (spelled string, ok bool) {
	switch {
	case r.most > 0:
		number, err := strconv.Atoi(value)
		return strconv.Itoa(number), err == nil && r.least <= number && number <= r.most
	case r.words != nil:
		i := slices.IndexFunc(r.words, func(word string) bool { return strings.EqualFold(word, value) })
		return r.words[max(i, 0)], i >= 0
	default:
		_, forbidden := forbiddenIn(value)
		return value, !forbidden
	}
}

// attribute returns the value of an SQS attribute that is stored in the queue's notes (its key-value metadata), or the
// attribute's default. Clients of QueueService can write arbitrary notes, so a value that SQS would reject is treated as missing.
func (q *queue) attribute(name string) string {
	if value, ok := rules[name].spell(q.notes[notePrefix+name]); ok && value != "" {
		return value
	}
	return rules[name].byDefault
}

func (q *queue) number(name string) int {
	number, _ := strconv.Atoi(q.attribute(name)) // cannot fail, because q.attribute returns only valid values
	return number
}

func (q *queue) note(name, value string) {
	if value == "" {
		delete(q.notes, notePrefix+name)
	} else {
		q.notes[notePrefix+name] = value
	}
}

func (q *queue) visibility() time.Duration {
	if set := q.settings.GetVisibility(); set != nil {
		return set.AsDuration()
	}
	return visibilityDefault
}

func (q *queue) setRetention(n int) { q.settings.Retention = durationpb.New(seconds(n)) }

// attributesOf returns all stored SQS attributes of a queue. An attribute has the value "" if it is unset or does not apply to this
// type of queue.
func (c *call) attributesOf(q *queue) attributes {
	count := func(n uint64) string { return strconv.FormatUint(n, 10) }
	whole := func(d time.Duration) string { return count(uint64(d / time.Second)) }
	all := attributes{
		"QueueArn":                              c.arnOf(q.name),
		"ApproximateNumberOfMessages":           count(q.state.GetReady()),
		"ApproximateNumberOfMessagesNotVisible": count(q.state.GetInFlight()),
		"ApproximateNumberOfMessagesDelayed":    count(q.state.GetDelayed()),
		createdTime:                             cmp.Or(q.attribute(createdTime), "0"), // "0" if the queue was not created through SQS
		modifiedTime:                            cmp.Or(q.attribute(modifiedTime), "0"),
	}
	for name, r := range rules {
		if all[name] = q.attribute(name); r.fifoOnly && !q.settings.GetFifo() {
			all[name] = ""
		}
	}
	all[delaySeconds], all[visibilityTimeout], all[redrivePolicy] = whole(q.settings.GetDelay().AsDuration()), whole(q.visibility()), c.redrivePolicyOf(q)
	if kept := q.settings.GetRetention(); kept != nil {
		all[retentionPeriod] = whole(kept.AsDuration())
	}
	if all[kmsKey] == "" {
		all[kmsReuse] = ""
	}
	return all
}

func unknownAttribute(name string) error {
	return invalidAttributeName.with("Unknown Attribute %s.", name)
}

func invalidAttribute(name string) error {
	return invalidAttributeValue.with("Invalid value for the parameter %s.", name)
}

func (c *call) getAttributes(ctx context.Context, name string, req *request) (result, error) {
	q, err := c.existing(ctx, name)
	if err != nil {
		return nil, err
	}
	all := c.reported(c.attributesOf(q))
	for _, name := range req.AttributeNames {
		if _, ok := all[name]; name != "All" && (!ok || rules[name].fifoOnly && !q.settings.GetFifo()) {
			return nil, unknownAttribute(name)
		}
	}
	maps.DeleteFunc(all, func(name, value string) bool {
		return value == "" || !slices.Contains(req.AttributeNames, "All") && !slices.Contains(req.AttributeNames, name)
	})
	return struct {
		Attributes attributes `json:",omitempty" xml:"Attribute"`
	}{all}, nil
}

func (c *call) setAttributes(ctx context.Context, name string, req *request) (result, error) {
	if len(req.Attributes) == 0 {
		return nil, missing("Attribute.Name")
	}
	return nil, c.change(ctx, name, func(q *queue) error {
		if q.attribute(createdTime) == "" && !c.cfg.EncryptedVolumes { // a native queue has never been created with encryption
			q.note(createdUnencrypted, "true")
		}
		q.note(modifiedTime, strconv.FormatInt(time.Now().Unix(), 10))
		scope := q.attribute(dedupScope)
		err := c.apply(ctx, q, req.Attributes)
		if q.attribute(dedupScope) != scope {
			q.note(scopeChanged, "true")
		}
		return err
	})
}

// apply validates attributes and sets them on q. It does not store the queue.
func (c *call) apply(ctx context.Context, q *queue, given map[string]string) error {
	if err := c.checkEncryption(q, given); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		r, ok := rules[name]
		misplaced := r.fifoOnly && !q.settings.GetFifo()
		if misplaced && (name == dedupScope || name == throughputLimit) {
			return invalidAttributeName.with("You can specify the %s only when FifoQueue is set to true.", name)
		}
		if !ok || misplaced {
			return unknownAttribute(name)
		}
		value, ok := r.spell(given[name])
		if !ok && name == fifoQueue {
			return invalidAttributeValue.with("Invalid value for the parameter FifoQueue. Reason: Modifying queue type is not supported.")
		}
		if !ok {
			return invalidAttribute(name)
		}
		if err := c.applyOne(ctx, q, name, value); err != nil {
			return err
		}
	}

	if q.attribute(throughputLimit) == "perMessageGroupId" && q.attribute(dedupScope) != "messageGroup" {
		return invalidAttributeValue.with("Invalid value for the parameter FifoThroughputLimit. Reason: To set FifoThroughputLimit to perMessageGroupId, the DeduplicationScope must be messageGroup.")
	}

	switch managed, key := strings.EqualFold(given[managedEncryption], "true"), given[kmsKey] != ""; {
	case managed && key:
		return invalidAttributeName.with("You can use one type of server-side encryption (SSE) at one time. You can either enable KMS SSE or SQS SSE.")
	case managed:
		q.note(kmsKey, "")
	case key:
		q.note(managedEncryption, "false")
	}
	return nil
}

func (c *call) applyOne(ctx context.Context, q *queue, name, value string) error {
	number, _ := strconv.Atoi(value) // the result is used only for numeric attributes, which the caller has already validated
	switch name {
	case delaySeconds:
		q.settings.Delay = durationpb.New(seconds(number))
	case visibilityTimeout:
		q.settings.Visibility = durationpb.New(seconds(number))
	case retentionPeriod:
		q.setRetention(number)
	case redrivePolicy:
		return c.setRedrivePolicy(ctx, q, value)
	case redriveAllowPolicy:
		return q.setAllowPolicy(value)
	case policy:
		return q.setPolicy(value)
	case fifoQueue: // this attribute is set when the queue is created, and never changes
	default:
		q.note(name, value)
	}
	return nil
}
