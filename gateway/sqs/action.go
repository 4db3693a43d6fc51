package sqs

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/tenancy"
)

const urlAction = "GetQueueUrl"

// actions are all that SQS has, by their names.
//
//nolint:gochecknoglobals // a table that nothing changes
var actions = map[string]func(*call, context.Context, *request) (result, error){
	"CreateQueue":                  (*call).createQueue,
	urlAction:                      (*call).getQueueURL,
	"ListQueues":                   (*call).listQueues,
	"ListMessageMoveTasks":         (*call).listMoves,
	"StartMessageMoveTask":         (*call).startMove,
	"CancelMessageMoveTask":        (*call).cancelMove,
	"DeleteQueue":                  onQueue((*call).deleteQueue),
	"PurgeQueue":                   onQueue((*call).purgeQueue),
	"GetQueueAttributes":           onQueue((*call).getAttributes),
	"SetQueueAttributes":           onQueue((*call).setAttributes),
	"ListDeadLetterSourceQueues":   onQueue((*call).listSources),
	"TagQueue":                     onQueue((*call).tagQueue),
	"UntagQueue":                   onQueue((*call).untagQueue),
	"ListQueueTags":                onQueue((*call).listTags),
	"AddPermission":                onQueue((*call).addPermission),
	"RemovePermission":             onQueue((*call).removePermission),
	"SendMessage":                  onQueue((*call).sendMessage),
	"SendMessageBatch":             onQueue((*call).sendBatch),
	receiveAction:                  onQueue((*call).receiveMessage),
	"DeleteMessage":                onQueue(single((*call).deleteMessages)),
	"DeleteMessageBatch":           onQueue(batched((*call).deleteMessages)),
	"ChangeMessageVisibility":      onQueue(single((*call).changeVisibilities)),
	"ChangeMessageVisibilityBatch": onQueue(batched((*call).changeVisibilities)),
}

// A queueAction is about the queue that a request names by its URL.
type queueAction func(c *call, ctx context.Context, name string, req *request) (result, error)

// onQueue finds the name in the URL. Host and account do not count, so the URLs that a program has from Amazon stay good: whose queue it is, the key says.
func onQueue(do queueAction) func(*call, context.Context, *request) (result, error) {
	return func(c *call, ctx context.Context, req *request) (result, error) {
		if req.QueueURL == "" {
			return nil, missing("QueueUrl")
		}
		url := strings.TrimSuffix(req.QueueURL, "/")
		name := url[strings.LastIndexByte(url, '/')+1:]
		if !isQueueName(name) {
			return nil, c.noSuchQueue()
		}
		return do(c, ctx, name, req)
	}
}

// A call is one request on its way.
type call struct {
	*Server
	intercept.HTTPCall
	request *http.Request
	form    form
	began   time.Time
	// What follows is known once the signature was found right.
	principal *tenancy.Principal
	namespace string
	action    string
	params    request
	malformed error
}

func (c *call) run(ctx context.Context, req *request) (result, error) {
	do, ok := actions[c.action]
	switch {
	case c.action == "":
		return nil, unknownOperation.with("The request names no action.")
	case !ok:
		return nil, invalidAction.with("The action %s is not valid for this endpoint.", c.action)
	}
	limit := intercept.TimeoutDefault
	if c.action == receiveAction || c.action == "StartMessageMoveTask" {
		limit += waitMax
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return do(c, ctx, req)
}

// namespaceOf is the namespace of a key's queues: the only one that its permissions name, or else the default.
func namespaceOf(p *tenancy.Principal) string {
	only := ""
	for _, permission := range p.Permissions {
		if permission.Namespace == "" || only != "" && permission.Namespace != only {
			return tenancy.DefaultNamespace
		}
		only = permission.Namespace
	}
	if only == "" {
		return tenancy.DefaultNamespace
	}
	return only
}

// unrestricted returns a context in which the caller may do everything in its tenant. It is for what the translation has to know or
// note of a queue, after the caller was found to be allowed what it asks for.
func (c *call) unrestricted(ctx context.Context) context.Context {
	all := *c.principal
	all.Permissions = tenancy.FullAccess()
	return tenancy.NewContext(ctx, &all)
}

// account stands for the tenant in URLs and ARNs, where tools expect twelve digits.
func (c *call) account() string {
	sum := sha256.Sum256([]byte(c.principal.Tenant))
	return fmt.Sprintf("%012d", binary.BigEndian.Uint64(sum[:])%1e12)
}

// urlOf is the URL of a queue, at the host that the caller has asked.
func (c *call) urlOf(name string) string {
	scheme := "http"
	if c.request.TLS != nil || c.request.Header.Get("X-Forwarded-Proto") == "https" { // who lies about it misleads only himself
		scheme = "https"
	}
	return scheme + "://" + c.request.Host + "/" + c.account() + "/" + name
}

func (c *call) arnOf(name string) string {
	return "arn:aws:sqs:" + c.cfg.Region + ":" + c.account() + ":" + name
}

// nameInARN is the name of the queue in an ARN, in which only the form and the name count, as in URLs.
func nameInARN(arn string) (name string, ok bool) {
	parts := strings.SplitN(arn, ":", 6)
	if len(parts) != 6 || parts[0] != "arn" || parts[2] != "sqs" || parts[5] == "" {
		return "", false
	}
	return parts[5], true
}

// requestID makes it safe for an SDK to try a call again, since it gives all attempts of one call the same id; "" if there is none.
func (c *call) requestID(version uint64) string {
	return requestIDOf(c.request.Header.Get("Amz-Sdk-Invocation-Id"), version)
}

// requestIDOf is the request id for a caller's own. The queue's version is part of the request, and so of its id.
func requestIDOf(id string, version uint64) string {
	if id == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(strconv.FormatUint(version, 10) + " " + id))
	return hex.EncodeToString(sum[:16])
}
