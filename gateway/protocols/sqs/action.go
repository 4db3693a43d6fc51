package sqs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/tenancy"
)

const urlAction = "GetQueueUrl"

// A handler runs an SQS action.
type handler func(c *call, ctx context.Context, req *request) (result, error)

// actions lists all SQS actions by name.
//
//nolint:gochecknoglobals // a read-only table
var actions = map[string]handler{
	"CreateQueue":                  (*call).createQueue,
	urlAction:                      (*call).getQueueURL,
	"ListQueues":                   atStartup(listLookups, (*call).listQueues),
	"ListMessageMoveTasks":         (*call).listMoves,
	"StartMessageMoveTask":         (*call).startMove,
	"CancelMessageMoveTask":        (*call).cancelMove,
	"DeleteQueue":                  onQueue((*call).deleteQueue),
	"PurgeQueue":                   onQueue((*call).purgeQueue),
	"GetQueueAttributes":           atStartup(1, onQueue((*call).getAttributes)),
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

// A queueAction is an SQS action that operates on one queue, which the request identifies by its QueueUrl parameter.
type queueAction func(c *call, ctx context.Context, name string, req *request) (result, error)

// onQueue adapts a queueAction by extracting the queue name from QueueUrl. The URL's host and account ID are ignored, because the
// request's access key determines the tenant. URLs that were issued by Amazon SQS therefore keep working.
func onQueue(do queueAction) handler {
	return func(c *call, ctx context.Context, req *request) (result, error) {
		if req.QueueURL == "" {
			return nil, missing("QueueUrl")
		}
		url := strings.TrimSuffix(req.QueueURL, "/")
		name := nativeName(url[strings.LastIndexByte(url, '/')+1:])
		if !isQueueName(name) {
			return nil, c.noSuchQueue()
		}
		return do(c, ctx, name, req)
	}
}

// call holds the state of one request. It implements intercept.Protocol.
type call struct {
	*Server
	intercept.HTTPCall
	request *http.Request
	form    form
	began   time.Time
	// The following fields are set once the signature is verified.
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
	limit := retry.TimeoutDefault
	if c.action == receiveAction || c.action == "StartMessageMoveTask" {
		limit += waitMax
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return do(c, ctx, req)
}

// namespaceOf selects the namespace for an API key. If all of the key's permissions name the same namespace, it returns that
// namespace. Otherwise it returns the default namespace.
func namespaceOf(p *tenancy.Principal) string {
	only := ""
	for _, permission := range p.Permissions {
		if permission.Namespace == "" || only != "" && permission.Namespace != only {
			return tenancy.DefaultNamespace
		}
		only = permission.Namespace
	}
	return cmp.Or(only, tenancy.DefaultNamespace)
}

// unrestricted returns a context with full access to the tenant. Use it only to read or update queue metadata
// after the caller's request has been authorized.
func (c *call) unrestricted(ctx context.Context) context.Context {
	all := *c.principal
	all.Permissions = tenancy.FullAccess()
	return tenancy.NewContext(ctx, &all)
}

// account returns the twelve-digit account ID that represents the tenant in URLs and ARNs.
func (c *call) account() string {
	sum := sha256.Sum256([]byte(c.principal.Tenant))
	return fmt.Sprintf("%012d", binary.BigEndian.Uint64(sum[:])%1e12)
}

// urlOf returns a queue's URL on the host that the client used.
func (c *call) urlOf(name string) string {
	scheme := "http"
	// The X-Forwarded-Proto header can be trusted here, because forging it only changes the URL that its sender gets back.
	if c.request.TLS != nil || c.request.Header.Get("X-Forwarded-Proto") == "https" {
		scheme = "https"
	}
	return scheme + "://" + c.request.Host + "/" + c.account() + "/" + clientName(name)
}

func (c *call) arnOf(name string) string {
	return "arn:aws:sqs:" + c.cfg.Region + ":" + c.account() + ":" + clientName(name)
}

// nameInARN returns the queue name in a well-formed ARN. As in URLs, the other parts are ignored.
func nameInARN(arn string) (name string, ok bool) {
	parts := strings.SplitN(arn, ":", 6)
	if len(parts) != 6 || parts[0] != "arn" || parts[2] != "sqs" || parts[5] == "" {
		return "", false
	}
	return nativeName(parts[5]), true
}

// requestID derives a request ID from the invocation ID that AWS SDKs send with every attempt of a call, which makes retries
// idempotent. It returns "" if the client sent no invocation ID.
func (c *call) requestID(version uint64) string {
	return requestIDOf(c.request.Header.Get("Amz-Sdk-Invocation-Id"), version)
}

// requestIDOf derives a request ID from a client-supplied ID and the queue version. The version is included because it is
// part of the shard request, and a request ID may be reused only for an identical request.
func requestIDOf(id string, version uint64) string {
	if id == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(strconv.FormatUint(version, 10) + " " + id))
	return hex.EncodeToString(sum[:16])
}
