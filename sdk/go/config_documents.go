package flotilla

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/jsonvalue"
)

// Configs manages a namespace's configuration documents. Use Watch to track a document's latest value.
type Configs struct {
	client    *Client
	namespace string
}

// ConfigVersion is a version of a document.
type ConfigVersion struct {
	// Name is the document's name, and Version the number of this version.
	Name    string
	Version uint64
	// Body is the document as published, and ContentType is its media type.
	Body        []byte
	ContentType string
	// Comment, Author and PublishTime record why, by which credential and when the version was published.
	Comment     string
	Author      string
	PublishTime time.Time
	// RollbackTo is the version that a rollback republished, or 0 if this is not a rollback.
	RollbackTo uint64
	// Aborted is true if the version's rollout was aborted or replaced before it reached all clients.
	Aborted bool

	json   []byte
	serial uint64
}

func configVersion(d *flotillav1.ConfigDocument) *ConfigVersion {
	return &ConfigVersion{
		Name: d.GetName(), Version: d.GetVersion(), Body: d.GetBody(), ContentType: d.GetContentType(), Comment: d.GetComment(), Author: d.GetAuthor(),
		PublishTime: d.GetPublishTime().AsTime(), RollbackTo: d.GetRollbackTo(), Aborted: d.GetAborted(), json: d.GetJson(), serial: d.GetSerial(),
	}
}

// JSON returns a JSON, YAML or TOML document as JSON. It returns nil for other content types.
func (v *ConfigVersion) JSON() []byte {
	kind, _, _ := strings.Cut(v.ContentType, ";")
	if v.json == nil && (kind == "application/json" || strings.HasSuffix(kind, "+json")) {
		return v.Body
	}
	return v.json
}

// Decode decodes a JSON, YAML or TOML document like json.Unmarshal. Other types require a *string or *[]byte.
func (v *ConfigVersion) Decode(into any) error {
	if meaning := v.JSON(); meaning != nil {
		return jsonvalue.Decode(meaning, into)
	}
	switch to := into.(type) {
	case *string:
		*to = string(v.Body)
	case *[]byte:
		*to = v.Body
	default:
		return fmt.Errorf("cannot decode a document of type %s into %T", v.ContentType, into)
	}
	return nil
}

// Rollout selects the clients that receive a new version first.
type Rollout struct {
	// Version is the version being rolled out. It is not needed when publishing.
	Version uint64
	// Percent is the percentage of matching subjects to include, such as new(10.0). It defaults to 100.
	Percent *float64
	// Labels restricts the rollout to clients with all of these labels.
	Labels map[string]string
}

func (r *Rollout) proto() *flotillav1.Rollout {
	if r == nil {
		return nil
	}
	return &flotillav1.Rollout{Version: r.Version, Percent: r.Percent, Labels: r.Labels}
}

func rolloutOf(p *flotillav1.Rollout) *Rollout {
	if p == nil {
		return nil
	}
	return &Rollout{Version: p.GetVersion(), Percent: p.Percent, Labels: p.GetLabels()}
}

// PublishOptions configures Configs.Publish.
type PublishOptions struct {
	// ContentType is the document's type, such as "yaml", "toml" or "text/plain". It defaults to JSON.
	ContentType string
	// Comment describes the change in the version history.
	Comment string
	// Expected, if set, must be the newest version (0 for a new document), or the call returns ErrVersionMismatch.
	Expected *uint64
	// Schema, if set, replaces the JSON Schema that this and later versions must satisfy. "" removes it.
	Schema *string
	// Rollout serves the version to some clients first. By default, all get it, unless it replaces a rollout.
	Rollout *Rollout
	// ReplacesRollout must name the version of the active rollout, if any, or the call returns ErrRolloutDiffers.
	// The new version keeps that rollout's audience, unless Rollout or Promote is set.
	ReplacesRollout uint64
	// Promote serves the version to all clients, and ends the rollout that it replaces.
	Promote bool
	// Fence, if set, rejects the request unless the lock is still held.
	Fence *Fence
	// RequestID is an idempotency key. See PutOptions.RequestID.
	RequestID string
}

func publishRequest(name string, body []byte, opts *PublishOptions) *flotillav1.PublishConfigRequest {
	opts = orZero(opts)
	return &flotillav1.PublishConfigRequest{
		Name: name, Body: body, ContentType: opts.ContentType, Comment: opts.Comment, ExpectedVersion: opts.Expected, Schema: opts.Schema,
		Rollout: opts.Rollout.proto(), ReplacesRollout: opts.ReplacesRollout, Promote: opts.Promote, Fence: opts.Fence.proto(), RequestId: opts.RequestID,
	}
}

// Publish publishes a new version of a document, and returns its number.
func (c *Configs) Publish(ctx context.Context, name string, body []byte, opts *PublishOptions) (version uint64, err error) {
	version, _, err = c.PublishWithWarnings(ctx, name, body, opts)
	return version, err
}

// PublishWithWarnings is like Publish, and also returns the server's warnings about the document, such as numbers that YAML 1.1 and 1.2
// read differently.
func (c *Configs) PublishWithWarnings(ctx context.Context, name string, body []byte, opts *PublishOptions) (version uint64, warnings []string, err error) {
	req := publishRequest(name, body, opts)
	req.Namespace = c.namespace
	req.RequestId = c.client.ids.or(req.GetRequestId())
	response, err := callWithRetry(ctx, c.client, req, c.client.configs.PublishConfig)
	return response.GetVersion(), response.GetWarnings(), err
}

// ConfigInfo describes a document.
type ConfigInfo struct {
	// Name is the document's name.
	Name string
	// Newest is the latest version, and Current is the version served outside a rollout.
	Newest, Current uint64
	// Former is the version served before Current, or 0 for none. List omits it.
	Former uint64
	// Rollout is the active rollout, if any.
	Rollout *Rollout
	// Schema is the JSON Schema that new versions must satisfy. List omits it.
	Schema string
}

// Get returns a version and its document's state, or ErrConfigNotFound. Pass 0 for the current version.
func (c *Configs) Get(ctx context.Context, name string, version uint64) (*ConfigVersion, *ConfigInfo, error) {
	response, err := readWithRetry(ctx, c.client, &flotillav1.GetConfigRequest{Namespace: c.namespace, Name: name, Version: version}, c.client.configs.GetConfig)
	if err != nil {
		return nil, nil, err
	}
	info := &ConfigInfo{
		Name: name, Newest: response.GetNewestVersion(), Current: response.GetCurrentVersion(), Former: response.GetFormerVersion(), Rollout: rolloutOf(response.GetRollout()), Schema: response.GetSchema(),
	}
	if response.GetDocument() == nil {
		return nil, info, configNotFound(name, version)
	}
	return configVersion(response.GetDocument()), info, nil
}

func configNotFound(name string, version uint64) error {
	message := fmt.Sprintf("there is no configuration document %q", name)
	if version != 0 {
		message = fmt.Sprintf("the configuration document %q has no version %d", name, version)
	}
	return &Error{Code: connect.CodeNotFound, Reason: flotillav1.Reason_REASON_CONFIG_NOT_FOUND, Message: message}
}

// ServeOptions identifies a client for rollouts.
type ServeOptions struct {
	// Subject is a stable identity for percentage rollouts, such as a tenant, user or host. A client without a
	// subject is included only in rollouts at 100%.
	Subject string
	// Labels is matched against the labels of rollouts.
	Labels map[string]string
	// Reporter, if set, reports which versions the application uses. Watch reports without it.
	Reporter *ConfigReporter
}

// Observe yields the documents served to this client, keyed by name, initially and after each change, until ctx
// is done. Documents published in one transaction change together. Missing documents are omitted. Iteration
// stops after an error. See the package documentation for which errors are retried.
func (c *Configs) Observe(ctx context.Context, names []string, opts *ServeOptions) iter.Seq2[map[string]*ConfigVersion, error] {
	return c.observe(ctx, names, opts, flotillav1.ConfigForm_CONFIG_FORM_UNSPECIFIED, c.client.newRetryLoop(false))
}

func (c *Configs) observe(
	ctx context.Context, names []string, opts *ServeOptions, form flotillav1.ConfigForm, loop *retryLoop,
) iter.Seq2[map[string]*ConfigVersion, error] {
	opts = orZero(opts)
	return func(yield func(map[string]*ConfigVersion, error) bool) {
		served, serials, first := make(map[string]*ConfigVersion), []uint64(nil), true
		bases, basesFit := make(deltaBases), true
		err := c.client.followConfigs(ctx, loop, opts.Reporter, func(wait *durationpb.Duration) *flotillav1.FetchConfigsRequest {
			return &flotillav1.FetchConfigsRequest{
				Namespace: c.namespace, Names: names, Subject: opts.Subject, Labels: opts.Labels, KnownSerials: serials, Wait: wait,
				AcceptChanges: basesFit, Compression: flotillav1.Compression_COMPRESSION_GZIP_PROTO, Form: form,
			}
		}, func(response *flotillav1.FetchConfigsResponse) bool {
			if len(response.GetDocuments()) == 0 && !first {
				return true
			}
			if basesFit = bases.expand(response); !basesFit {
				return true
			}
			next := maps.Clone(served) // the caller may still use the previous map
			for _, document := range response.GetDocuments() {
				if delete(next, document.GetName()); document.GetVersion() != 0 {
					next[document.GetName()] = configVersion(document)
				}
			}
			served, first, serials = next, false, make([]uint64, len(names))
			for i, name := range names {
				if version := next[name]; version != nil {
					serials[i] = version.serial
				}
			}
			return yield(next, nil)
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// List iterates over the documents with a name prefix, sorted by name. Iteration stops after an error.
func (c *Configs) List(ctx context.Context, prefix string) iter.Seq2[*ConfigInfo, error] {
	return list(func(after *flotillav1.ConfigInfo) (*flotillav1.ListConfigsResponse, error) {
		req := &flotillav1.ListConfigsRequest{Namespace: c.namespace, Prefix: prefix, After: after.GetName()}
		return readWithRetry(ctx, c.client, req, c.client.configs.ListConfigs)
	}, (*flotillav1.ListConfigsResponse).GetConfigs, func(one *flotillav1.ConfigInfo) *ConfigInfo {
		return &ConfigInfo{Name: one.GetName(), Newest: one.GetNewestVersion(), Current: one.GetCurrentVersion(), Rollout: rolloutOf(one.GetRollout())}
	})
}

// History iterates over a document's versions, newest first, without bodies. Iteration stops after an error.
func (c *Configs) History(ctx context.Context, name string) iter.Seq2[*ConfigVersion, error] {
	return list(func(before *flotillav1.ConfigDocument) (*flotillav1.ListConfigVersionsResponse, error) {
		req := &flotillav1.ListConfigVersionsRequest{Namespace: c.namespace, Name: name, Before: before.GetVersion()}
		return readWithRetry(ctx, c.client, req, c.client.configs.ListConfigVersions)
	}, (*flotillav1.ListConfigVersionsResponse).GetVersions, configVersion)
}

// Diff returns a unified diff between two versions. If to is 0, it uses the newest version. If from is 0, it
// uses the version before to.
func (c *Configs) Diff(ctx context.Context, name string, from, to uint64) (string, error) {
	req := &flotillav1.DiffConfigRequest{Namespace: c.namespace, Name: name, From: from, To: to}
	response, err := readWithRetry(ctx, c.client, req, c.client.configs.DiffConfig)
	return response.GetDiff(), err
}

// Rollback republishes an earlier version and returns the new version number. It uses only the Expected,
// ReplacesRollout, Promote, Comment, Fence and RequestID options.
func (c *Configs) Rollback(ctx context.Context, name string, version uint64, opts *PublishOptions) (uint64, error) {
	opts = orZero(opts)
	req := &flotillav1.RollbackConfigRequest{
		Namespace: c.namespace, RequestId: opts.RequestID, Name: name, Version: version, ExpectedVersion: opts.Expected,
		Comment: opts.Comment, ReplacesRollout: opts.ReplacesRollout, Promote: opts.Promote, Fence: opts.Fence.proto(),
	}
	req.RequestId = c.client.ids.or(req.GetRequestId())
	response, err := callWithRetry(ctx, c.client, req, c.client.configs.RollbackConfig)
	return response.GetVersion(), err
}

// SetRollout changes which clients receive the version that is being rolled out.
func (c *Configs) SetRollout(ctx context.Context, name string, rollout Rollout) error {
	req := &flotillav1.SetRolloutRequest{Namespace: c.namespace, RequestId: c.client.ids.next(), Name: name, Rollout: rollout.proto()}
	_, err := callWithRetry(ctx, c.client, req, c.client.configs.SetRollout)
	return err
}

// Promote completes a rollout by serving its version to all clients.
func (c *Configs) Promote(ctx context.Context, name string, version uint64) error {
	return c.endRollout(ctx, name, version, true)
}

// Abort cancels a rollout, so that all clients receive the previous version.
func (c *Configs) Abort(ctx context.Context, name string, version uint64) error {
	return c.endRollout(ctx, name, version, false)
}

func (c *Configs) endRollout(ctx context.Context, name string, version uint64, promote bool) error {
	req := &flotillav1.EndRolloutRequest{Namespace: c.namespace, RequestId: c.client.ids.next(), Name: name, Version: version, Promote: promote}
	_, err := callWithRetry(ctx, c.client, req, c.client.configs.EndRollout)
	return err
}

// Delete deletes a document and all its versions, and reports whether it existed.
func (c *Configs) Delete(ctx context.Context, name string) (bool, error) {
	req := &flotillav1.DeleteConfigRequest{Namespace: c.namespace, RequestId: c.client.ids.next(), Name: name}
	response, err := callWithRetry(ctx, c.client, req, c.client.configs.DeleteConfig)
	return response.GetDeleted(), err
}
