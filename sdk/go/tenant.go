package flotilla

import (
	"context"
	"errors"
	"iter"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// NamespaceInfo describes a namespace.
type NamespaceInfo struct {
	Name       string
	CreateTime time.Time
	// DeletionProtection is set by [Client.SetNamespaceProtection].
	DeletionProtection bool
}

// CreateNamespaces atomically creates up to 100 namespaces. It returns ErrAlreadyExists if any name is in use.
func (c *Client) CreateNamespaces(ctx context.Context, names ...string) error {
	// Not retried. After a lost response, the caller can list namespaces to check the outcome.
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	_, err := c.tenants.CreateNamespaces(ctx, &flotillav1.CreateNamespacesRequest{Names: names})
	if err != nil {
		return fromConnect(err)
	}
	return nil
}

// Namespaces iterates over the tenant's namespaces, sorted by name. Iteration stops after an error.
func (c *Client) Namespaces(ctx context.Context) iter.Seq2[NamespaceInfo, error] {
	return func(yield func(NamespaceInfo, error) bool) {
		req := &flotillav1.ListNamespacesRequest{}
		for {
			page, err := readWithRetry(ctx, c, req, c.tenants.ListNamespaces)
			if err != nil {
				yield(NamespaceInfo{}, err)
				return
			}
			for _, ns := range page.GetNamespaces() {
				if !yield(NamespaceInfo{Name: ns.GetName(), CreateTime: ns.GetCreateTime().AsTime(), DeletionProtection: ns.GetDeletionProtection()}, nil) {
					return
				}
			}
			if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
				return
			}
		}
	}
}

// DeleteNamespaces atomically deletes up to 100 namespaces and their data. It returns ErrNamespaceNotFound if
// any of them does not exist.
func (c *Client) DeleteNamespaces(ctx context.Context, names ...string) error {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	if _, err := c.tenants.DeleteNamespaces(ctx, &flotillav1.DeleteNamespacesRequest{Names: names}); err != nil {
		return fromConnect(err)
	}
	return nil
}

// Limits returns the tenant's effective limits and plan.
func (c *Client) Limits(ctx context.Context) (limits *flotillav1.Limits, plan string, err error) {
	response, err := readWithRetry(ctx, c, &flotillav1.GetLimitsRequest{}, c.tenants.GetLimits)
	return response.GetLimits(), response.GetPlan(), err
}

// Usage returns the tenant's hourly usage from the hour of start to the hour of end, at most 31 days apart.
func (c *Client) Usage(ctx context.Context, start, end time.Time) (*flotillav1.GetUsageResponse, error) {
	req := &flotillav1.GetUsageRequest{StartTime: timestamppb.New(start), EndTime: timestamppb.New(end)}
	return readWithRetry(ctx, c, req, c.tenants.GetUsage)
}

// SetOrigins replaces the tenant's allowed CORS origins, such as https://app.example.com, and returns them in
// normalized form. They apply on nodes started with --allow-origins tenants.
func (c *Client) SetOrigins(ctx context.Context, origins ...string) ([]string, error) {
	response, err := callWithRetry(ctx, c, &flotillav1.SetOriginsRequest{Origins: origins}, c.tenants.SetOrigins)
	return response.GetOrigins(), err
}

// SetOriginsIfVersion is like SetOrigins, but returns ErrVersionMismatch unless the origins still have the version from
// OriginsWithVersion.
func (c *Client) SetOriginsIfVersion(ctx context.Context, version uint64, origins ...string) ([]string, error) {
	response, err := callWithRetry(ctx, c, &flotillav1.SetOriginsRequest{Origins: origins, IfVersion: &version}, c.tenants.SetOrigins)
	return response.GetOrigins(), err
}

// UpdateOrigins replaces the tenant's allowed CORS origins with the result of edit. If someone else changes them in the
// meantime, it calls edit again, so no change is lost.
func (c *Client) UpdateOrigins(ctx context.Context, edit func(current []string) ([]string, error)) ([]string, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	for {
		origins, version, err := c.OriginsWithVersion(ctx)
		if err != nil {
			return nil, err
		}
		if origins, err = edit(origins); err != nil {
			return nil, err
		}
		if origins, err = c.SetOriginsIfVersion(ctx, version, origins...); !errors.Is(err, ErrVersionMismatch) {
			return origins, err
		}
	}
}

// Origins returns the tenant's allowed CORS origins.
func (c *Client) Origins(ctx context.Context) ([]string, error) {
	origins, _, err := c.OriginsWithVersion(ctx)
	return origins, err
}

// OriginsWithVersion is like Origins, and also returns the version for SetOriginsIfVersion.
func (c *Client) OriginsWithVersion(ctx context.Context) (origins []string, version uint64, err error) {
	response, err := readWithRetry(ctx, c, &flotillav1.ListOriginsRequest{}, c.tenants.ListOrigins)
	return response.GetOrigins(), response.GetVersion(), err
}

// callWithRetry makes an idempotent unary call, with retries.
func callWithRetry[Req, Res any](ctx context.Context, c *Client, req Req, call func(context.Context, Req) (Res, error)) (Res, error) {
	return try(ctx, c, req, call, false)
}

// try makes a call with retries and hedging. Req and Res are pointer types, so that all calls share one copy of the compiled code.
func try[Req, Res any](ctx context.Context, c *Client, req Req, call func(context.Context, Req) (Res, error), reads bool) (response Res, err error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	if err := c.checkServerFor(ctx, req); err != nil {
		return response, err
	}
	tracker := attemptTracker{all: c.endpoints}
	namespace, deadline := namespaceOf(req), c.deadline(ctx)
	send := func(ctx context.Context, index int) (Res, error) {
		response, err := call(withEndpoint(ctx, index), req)
		if err != nil {
			var none Res
			return none, fromConnect(err)
		}
		return response, nil
	}
	err = c.retry(ctx, deadline, reads, func(ctx context.Context) (err error) {
		index := c.endpoints.serving(namespace)
		tracker.start(index)
		if reads && waitOf(req) > 0 {
			tracker.waits()
			defer func() {
				if isNotLeader(err) { // see checkWait
					req = withoutWait(req)
				}
			}()
		}
		if delay := c.hedgeDelay(deadline); delay > 0 && (reads || isRepeatable(req)) {
			response, err = hedge[Res]{
				client: c, tracker: &tracker, namespace: namespace, reads: reads, after: delay, send: send,
				first: func(ctx context.Context) (Res, error) { return send(ctx, index) },
			}.run(ctx, waitOf(req)+delay)
			return err
		}
		response, err = send(ctx, index)
		tracker.ended(err)
		return err
	})
	return response, err
}

// readWithRetry is like callWithRetry for reads.
func readWithRetry[Req, Res any](ctx context.Context, c *Client, req Req, call func(context.Context, Req) (Res, error)) (Res, error) {
	response, err := try(ctx, c, req, call, true)
	return response, clearUnknown(err)
}

func (c *Client) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.cfg.Timeout)
}
