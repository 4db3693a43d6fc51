package sqs

import (
	"cmp"
	"context"
	"encoding/base64"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// purgedNote is the name of the queue note that records when the queue was last purged.
	purgedNote = notePrefix + "purged"
	// resultsMax limits the number of queues in a list response. pagesMax limits how many pages of ListQueues results are scanned
	// to build one such response.
	resultsMax = 1000
	pagesMax   = 100
)

// queue is a copy of a queue's configuration, which can be edited and stored.
type queue struct {
	name string
	// version is 0 if there is no such queue.
	version  uint64
	settings *flotillav1.QueueSettings
	notes    map[string]string
	state    *flotillav1.Queue
}

// exists reports whether SQS clients can use the queue. A default dead-letter queue is stored only while it has messages or
// settings. It always counts as existing, so that its consumers keep polling after they have emptied it.
func (q *queue) exists() bool { return q.version != 0 || hasAlias(q.name) }

// sameType reports whether two queues are both FIFO or both standard. A default dead-letter queue counts as having the type of its source.
func sameType(a, b *queue) bool {
	return a.settings.GetFifo() == b.settings.GetFifo() || a.name == b.name+deadSuffix || b.name == a.name+deadSuffix
}

func (c *call) noSuchQueue() error {
	if c.form == queryForm {
		return noSuchQueue.with("The specified queue does not exist for this wsdl version.")
	}
	return noSuchQueue.with("The specified queue does not exist.")
}

// read reads a queue. If the queue does not exist, the result has version 0.
func (c *call) read(ctx context.Context, name string) (*queue, error) {
	q := &queue{name: name, settings: &flotillav1.QueueSettings{}, notes: make(map[string]string)}
	if !isQueueName(name) {
		return q, nil
	}
	got, err := route.Do[*flotillav1.GetQueueResponse](ctx, c.exec, &flotillav1.GetQueueRequest{Namespace: c.namespace, Queue: name})
	if err != nil {
		return nil, err
	}
	q.version, q.state = got.GetVersion(), got.GetQueue()
	if settings := q.state.GetSettings(); settings != nil {
		q.settings = settings
	}
	maps.Copy(q.notes, got.GetNotes().GetNotes())
	return q, nil
}

// existing reads a queue, and fails if it does not exist, or if its policy denies the call.
func (c *call) existing(ctx context.Context, name string) (*queue, error) {
	q, err := c.read(ctx, name)
	if err != nil {
		return nil, err
	}
	if !q.exists() {
		return nil, c.noSuchQueue()
	}
	return q, c.checkTransport(q)
}

// store writes a queue's settings and notes. It fails with a version mismatch if the queue has changed since it was read.
func (c *call) store(ctx context.Context, q *queue) error {
	defer c.known.remove(c.ref(q.name)) // see checkCachedTransport
	_, err := route.Do[*flotillav1.SetQueueResponse](ctx, c.exec, &flotillav1.SetQueueRequest{
		Namespace: c.namespace, Queue: q.name, Settings: q.settings, Notes: &flotillav1.QueueNotes{Notes: q.notes}, IfVersion: &q.version,
	})
	if refusedFor(err, flotillav1.Reason_REASON_WRONG_STATE) {
		return invalidAttributeValue.with("FifoQueue, and DelaySeconds of a FIFO queue, can be set only while the queue is empty.")
	}
	return err
}

// change edits an existing queue without overwriting concurrent changes.
func (c *call) change(ctx context.Context, name string, edit func(*queue) error) error {
	return untilCurrent(func() error {
		q, err := c.existing(ctx, name)
		if err != nil {
			return err
		}
		if err := edit(q); err != nil {
			return err
		}
		return c.store(ctx, q)
	})
}

type urlResult struct {
	QueueURL string `json:"QueueUrl" xml:"QueueUrl"`
}

func (c *call) createQueue(ctx context.Context, req *request) (result, error) {
	name, fifo := req.QueueName, strings.EqualFold(req.Attributes[fifoQueue], "true")
	switch {
	case name == "":
		return nil, invalidParameter.with("Queue name cannot be empty")
	case fifo && (!isQueueName(name) || !strings.HasSuffix(name, fifoSuffix)):
		return nil, invalidParameter.with("The name of a FIFO queue can only include alphanumeric characters, hyphens, or underscores, must end with .fifo suffix and be 1 to 80 in length.")
	case !fifo && !isWord(name):
		return nil, invalidParameter.with("Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length")
	}

	err := untilCurrent(func() error {
		q, err := c.readForAnyUse(ctx, name)
		if err != nil {
			return err
		}
		// QueueService creates a queue implicitly on first use, and deletes such a queue when it is empty. An implicit queue has
		// no settings and no notes. Treat it as if it did not exist and store its settings, so that it is no longer deleted.
		bare := proto.Size(q.settings) == 0 && len(q.notes) == 0 && c.may(tenancy.ActionQueueSend|tenancy.ActionQueueReceive, name)
		if q.version != 0 && !bare {
			return c.checkSame(ctx, q, req)
		}
		now := strconv.FormatInt(time.Now().Unix(), 10)
		q.settings.Fifo, q.notes[notePrefix+createdTime], q.notes[notePrefix+modifiedTime] = fifo, now, now
		q.setRetention(retentionDefault)
		if !c.cfg.EncryptedVolumes {
			q.note(createdUnencrypted, "true")
		}
		if err := c.apply(ctx, q, req.Attributes); err != nil {
			return err
		}
		if err := q.tag(req.Tags); err != nil {
			return err
		}
		return c.store(ctx, q)
	})
	return urlResult{c.urlOf(name)}, err
}

// checkSame rejects an attempt to create an existing queue with different attributes.
func (c *call) checkSame(ctx context.Context, q *queue, req *request) error {
	if len(req.Tags) > 0 && !maps.Equal(req.Tags, q.tags()) {
		return queueExists.with("A queue already exists with the same name and different tags")
	}
	// Ignore how the dead-letter queue's ARN was written, so that only the queue name in it is compared.
	q.note(targetARN, "")
	before, wanted := c.attributesOf(q), req.Attributes
	if err := c.apply(ctx, q, wanted); err != nil {
		return err
	}
	q.note(targetARN, "")
	after, reported := c.attributesOf(q), c.reported(before)
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if before[name] != after[name] && reported[name] != after[name] {
			return queueExists.with("A queue already exists with the same name and a different value for attribute %s", name)
		}
	}
	return nil
}

func (c *call) may(actions tenancy.Action, name string) bool {
	return c.principal.Permissions.Allow(actions, c.namespace, tenancy.OneKey([]byte(name)))
}

// readForAnyUse is like call.read, but also succeeds for callers that only have permission to send. Such callers look up or
// create their queues at startup.
func (c *call) readForAnyUse(ctx context.Context, name string) (*queue, error) {
	if c.may(tenancy.ActionQueueSend, name) {
		ctx = c.unrestricted(ctx)
	}
	return c.read(ctx, name)
}

func (c *call) getQueueURL(ctx context.Context, req *request) (result, error) {
	if req.QueueName == "" {
		return nil, missing("QueueName")
	}
	if c.may(tenancy.ActionQueueReceive, req.QueueName) {
		if err := c.admitWithin(ctx, throttledWaitMin); err != nil {
			return nil, err
		}
	}
	q, err := c.readForAnyUse(ctx, req.QueueName)
	if err != nil {
		return nil, err
	}
	if !q.exists() {
		c.known.remove(c.ref(q.name))
		return nil, c.noSuchQueue()
	}
	c.remember(q)
	return urlResult{c.urlOf(q.name)}, c.checkTransport(q)
}

func (c *call) deleteQueue(ctx context.Context, name string, _ *request) (result, error) {
	if _, err := c.existing(ctx, name); err != nil {
		return nil, err
	}
	defer c.known.remove(c.ref(name))
	return nil, c.purge(ctx, name, true)
}

func (c *call) purgeQueue(ctx context.Context, name string, _ *request) (result, error) {
	q, err := c.existing(ctx, name)
	if err != nil {
		return nil, err
	}
	if last, err := time.Parse(time.RFC3339, q.notes[purgedNote]); err == nil && time.Since(last).Abs() < time.Minute {
		return nil, purgeInProgress.with("Only one PurgeQueue operation on %s is allowed every 60 seconds.", clientName(name))
	}
	if err := c.purge(ctx, name, false); err != nil || q.version == 0 { // the note would create an unused default dead-letter queue
		return nil, err
	}
	// Record the time of the purge. The messages are already gone, so the call succeeds even if this write fails, for example
	// because the namespace is full. The only consequence is that the next purge may be allowed too early.
	_ = c.change(c.unrestricted(ctx), name, func(q *queue) error {
		q.notes[purgedNote] = time.Now().UTC().Format(time.RFC3339)
		return nil
	})
	return nil, nil //nolint:nilnil // the action has no result
}

func (c *call) purge(ctx context.Context, name string, remove bool) error {
	_, err := route.Do[*flotillav1.PurgeQueueResponse](ctx, c.exec, &flotillav1.PurgeQueueRequest{Namespace: c.namespace, RequestId: c.requestID(0), Queue: name, Remove: remove})
	return err
}

func (c *call) listQueues(ctx context.Context, req *request) (result, error) {
	urls, next, err := c.list(ctx, req, func(*flotillav1.Queue) bool { return true })
	return struct {
		QueueURLs []string `json:"QueueUrls,omitempty" xml:"QueueUrl"`
		NextToken string   `json:",omitempty"          xml:",omitempty"`
	}{urls, next}, err
}

func (c *call) listSources(ctx context.Context, name string, req *request) (result, error) {
	if _, err := c.existing(ctx, name); err != nil {
		return nil, err
	}
	urls, next, err := c.list(ctx, req, sourceOf(name))
	return struct {
		QueueURLs []string `json:"queueUrls"  xml:"QueueUrl"`
		NextToken string   `json:",omitempty" xml:",omitempty"`
	}{urls, next}, err
}

// sourceOf returns a filter that matches the queues whose dead-letter queue has the given name.
func sourceOf(name string) func(*flotillav1.Queue) bool {
	return func(q *flotillav1.Queue) bool {
		return cmp.Or(q.GetSettings().GetDeadLetterQueue(), q.GetName()+deadSuffix) == name
	}
}

// list returns one page of the URLs of matching queues, and the token for the next page. As in SQS, a page that reaches the
// result limit comes with a token only if the request specified MaxResults.
func (c *call) list(ctx context.Context, req *request, wanted func(*flotillav1.Queue) bool) (urls []string, next string, err error) {
	limit := resultsMax
	if req.MaxResults != nil {
		if limit = *req.MaxResults; limit < 1 || limit > resultsMax {
			return nil, "", invalid("MaxResults", limit, "MaxResults must be an integer between 1 and 1000.")
		}
	}

	last, err := base64.StdEncoding.DecodeString(req.NextToken)
	after, ok := nameInToken(string(last))
	if err != nil || !ok {
		return nil, "", invalidParameter.with("Invalid or expired next token.")
	}

	urls = []string{}
	prefix := nativePrefix(req.QueueNamePrefix)
	if len(prefix) > nameCharsMax+len(deadSuffix) || !utf8.ValidString(prefix) {
		return urls, "", nil
	}

	for range pagesMax {
		page, err := c.listPage(ctx, prefix, after)
		if err != nil {
			return nil, "", err
		}
		for _, q := range page.GetQueues() {
			if isQueueName(q.GetName()) && wanted(q) {
				if len(urls) == limit {
					if req.MaxResults != nil {
						next = c.tokenAfter(after)
					}
					return urls, next, nil
				}
				urls = append(urls, c.urlOf(q.GetName()))
			}
			after = q.GetName()
		}
		if !page.GetMore() {
			return urls, "", nil
		}
	}
	return urls, c.tokenAfter(after), nil
}

// listPage reads one page of queues. The last page includes a queue that matches the prefix only by its alias, if the caller
// may read that queue.
func (c *call) listPage(ctx context.Context, prefix, after string) (*flotillav1.ListQueuesResponse, error) {
	page, err := route.Do[*flotillav1.ListQueuesResponse](ctx, c.exec, &flotillav1.ListQueuesRequest{Namespace: c.namespace, Prefix: prefix, After: after})
	name := aliasAfter(prefix)
	if err != nil || page.GetMore() || name <= after || !c.may(tenancy.ActionQueueReceive, name) && !c.may(tenancy.ActionInspect, name) {
		return page, err
	}
	q, err := c.read(ctx, name)
	if err == nil && q.version != 0 {
		page.Queues = append(page.Queues, q.state)
	}
	return page, err
}

// tokenAfter returns a pagination token that continues the listing after the named queue. As in SQS, the token encodes the
// queue's URL, but with its native name.
func (c *call) tokenAfter(name string) string { return blob(c.urlOf("") + name).String() }

// nameInToken returns the queue name from the URL in a decoded pagination token. The name may contain slashes, because
// QueueService allows them in queue names.
func nameInToken(url string) (name string, ok bool) {
	if url == "" {
		return "", true
	}
	parts := strings.SplitN(url, "/", 5)
	return parts[len(parts)-1], len(parts) == 5 && utf8.ValidString(url)
}
