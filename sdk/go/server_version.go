package flotilla

import (
	"context"
	"errors"
	"slices"
	"strings"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// serverRequirement is part of every error that an unsupported server can cause.
const serverRequirement = "this client needs a server of 0.5.0 or later (0.6.0 for its newest features)"

var errServerTooOld = errors.New(serverRequirement)

// checkServer returns ErrUnimplemented if the server is older than 0.5.0. The API reports no version, so it makes a call
// that was added in 0.5.0. The call has no key, so a supported server rejects it too, but for another reason. After one
// success, the client does not check again.
func (c *Client) checkServer(ctx context.Context, namespace string) error {
	if c.serverChecked.Load() {
		return nil
	}
	err := c.operate(ctx, namespace, &flotillav1.GetWithTTLRequest{Namespace: namespace}, nil)
	if errors.Is(err, errServerTooOld) || isInconclusive(err) {
		return err
	}
	c.serverChecked.Store(true)
	return nil
}

// isInconclusive reports whether the error of a check says nothing about the server's version.
func isInconclusive(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && slices.Contains([]connect.Code{
		connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled, connect.CodeResourceExhausted, connect.CodeUnauthenticated,
	}, e.Code)
}

// checkQueueControls returns ErrUnimplemented if the server would ignore a feature that was added together with ListGroups. Like
// checkServer, it makes a call that a newer server rejects for another reason.
func (c *Client) checkQueueControls(ctx context.Context, namespace, feature string) error {
	_, err := readWithRetry(ctx, c, &flotillav1.ListGroupsRequest{Namespace: namespace}, c.queues.ListGroups)
	if e, ok := errors.AsType[*Error](err); ok && e.Code == connect.CodeUnimplemented {
		return &Error{Code: e.Code, Reason: flotillav1.Reason_REASON_UNIMPLEMENTED, Message: "the server does not support " + feature + ": upgrade the cluster"}
	}
	if isInconclusive(err) {
		return err
	}
	return nil
}

// checkServerFor checks the server's version if an older server would accept req and ignore a part of it.
func (c *Client) checkServerFor(ctx context.Context, req any) error {
	switch req := req.(type) {
	case *flotillav1.SetQueueRequest:
		if req.GetSettings().GetAttemptTimeout() != nil {
			return c.checkQueueControls(ctx, req.GetNamespace(), "a time limit per attempt")
		}
	case *flotillav1.RedriveMessagesRequest:
		if req.GetSource() != "" && req.GetPageToken() == "" {
			return c.checkQueueControls(ctx, req.GetNamespace(), "a redrive by source")
		}
	}
	if !needsServerCheck(req) {
		return nil
	}
	return c.checkServer(ctx, namespaceOf(req))
}

func needsServerCheck(req any) bool {
	switch req := req.(type) {
	case *flotillav1.SetQueueRequest:
		return true
	case *flotillav1.CreateAPIKeyRequest:
		limits := req.GetLimits()
		return len(req.GetAllowList()) > 0 || limits.GetRequestsPerSecond() > 0 || limits.GetBytesPerSecond() > 0 || limits.GetConnectionsMax() > 0
	case *flotillav1.SetOriginsRequest:
		return req.IfVersion != nil
	case *flotillav1.PublishConfigRequest:
		return req.GetReplacesRollout() != 0
	case *flotillav1.RollbackConfigRequest:
		return req.GetReplacesRollout() != 0
	case *flotillav1.PeekMessagesRequest:
		return req.GetDelayed()
	case *flotillav1.SendMessagesRequest:
		return slices.ContainsFunc(req.GetMessages(), (*flotillav1.NewMessage).GetReplace)
	case *flotillav1.TxnRequest:
		needs := func(op *flotillav1.TxnOperation) bool {
			return needsServerCheck(op.GetSendMessages()) || needsServerCheck(op.GetTxn())
		}
		return slices.ContainsFunc(req.GetSuccess(), needs) || slices.ContainsFunc(req.GetFailure(), needs)
	default:
		return false
	}
}

// explainRejection replaces the error of an operation that was rejected because the server is too old. Such a server
// skips the fields that it does not know, and then finds the operation incomplete. That is why a write with a TTL sends
// its key as ttl_key.
func (k *KV) explainRejection(ctx context.Context, op *flotillav1.Operation, err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}
	path := e.Metadata["field"]
	unknownCall := path == "call" || path == "operation"
	incomplete := !reads(op) && slices.Contains([]string{"key", "subject", "target", "operation"}, path[strings.LastIndexByte(path, '.')+1:])
	if !unknownCall && (!incomplete || !errors.Is(k.client.checkServer(ctx, k.namespace), errServerTooOld)) {
		return err
	}
	return &Error{
		Code: connect.CodeUnimplemented, Reason: flotillav1.Reason_REASON_UNIMPLEMENTED, unknown: e.unknown, cause: errServerTooOld,
		Message: "the server is too old: " + serverRequirement,
	}
}
