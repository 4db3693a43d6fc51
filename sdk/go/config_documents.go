package flotilla

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Configs is the configuration documents of one namespace. Watch holds the newest value of one.
type Configs struct {
	client    *Client
	namespace string
}

// ConfigVersion is a version of a document.
type ConfigVersion struct {
	// Name is the document's name, and Version the number of this version.
	Name    string
	Version uint64
	// Body is the document as it was published, and ContentType what it is.
	Body        []byte
	ContentType string
	// Comment is why it was published, Author the credential that did it, and PublishTime when.
	Comment     string
	Author      string
	PublishTime time.Time
	// RollbackTo is the version that it repeats, if it comes of a rollback; else 0.
	RollbackTo uint64
	// Aborted says that its rollout was ended, or replaced by another version: most were never served it.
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

// JSON is what a document in JSON, YAML or TOML means, as JSON; nil for others.
func (v *ConfigVersion) JSON() []byte {
	kind, _, _ := strings.Cut(v.ContentType, ";")
	if v.json == nil && (kind == "application/json" || strings.HasSuffix(kind, "+json")) {
		return v.Body
	}
	return v.json
}

// Decode reads the document into a value, as json.Unmarshal does. One that is not JSON, YAML or TOML is read
// into a *string or a *[]byte.
func (v *ConfigVersion) Decode(into any) error {
	if meaning := v.JSON(); meaning != nil {
		return json.Unmarshal(meaning, into)
	}
	switch to := into.(type) {
	case *string:
		*to = string(v.Body)
	case *[]byte:
		*to = v.Body
	default:
		return fmt.Errorf("a document of the type %s is no %T", v.ContentType, into)
	}
	return nil
}

// Rollout is who is served a version before all others are.
type Rollout struct {
	// Version is the version. To publish one it is not needed.
	Version uint64
	// Percent is to how many of those with the labels, by their subjects: new(10.0) is to every tenth.
	// Default all.
	Percent *float64
	// Labels are what callers must have.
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

// PublishOptions says how to publish a document.
type PublishOptions struct {
	// ContentType is what it is, such as "yaml", "toml" or "text/plain". Default JSON.
	ContentType string
	// Comment is why, for those who read the history.
	Comment string
	// Expected refuses it with ErrVersionMismatch unless this is the newest version; 0 is a document that
	// does not exist. Default any.
	Expected *uint64
	// Schema is a JSON Schema that this version and all later ones must satisfy; "" is none. Default the one
	// that the document has.
	Schema *string
	// Rollout serves the version to some first. Default all at once, unless it replaces a rollout.
	Rollout *Rollout
	// ReplacesRollout is the version that is being rolled out, which this one replaces. Without it nothing is
	// published beside a rollout (ErrRolloutDiffers). The new version keeps that rollout's audience, unless Rollout or Promote is set.
	ReplacesRollout uint64
	// Promote serves the version to everybody, and ends the rollout that it replaces.
	Promote bool
	// Fence refuses it unless a lock is held.
	Fence *Fence
	// RequestID names it; see PutOptions.
	RequestID string
}

func publishRequest(name string, body []byte, opts *PublishOptions) *flotillav1.PublishConfigRequest {
	opts = orNone(opts)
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
	response, err := tryAgain(ctx, c.client, req, c.client.configs.PublishConfig)
	return response.GetVersion(), response.GetWarnings(), err
}

// ConfigInfo is what holds for a whole document.
type ConfigInfo struct {
	// Name is its name.
	Name string
	// Newest is the newest version, and Current the one that is served where no rollout reaches.
	Newest, Current uint64
	// Former is the version that was served before the current one; 0 if there was none. List leaves it out.
	Former uint64
	// Rollout is the one under way; nil if there is none.
	Rollout *Rollout
	// Schema is the JSON Schema that new versions must satisfy; List leaves it out.
	Schema string
}

// Get returns a version of a document, and what holds for all of it; 0 is the current version. It returns
// ErrConfigNotFound if there is none.
func (c *Configs) Get(ctx context.Context, name string, version uint64) (*ConfigVersion, *ConfigInfo, error) {
	response, err := readAgain(ctx, c.client, &flotillav1.GetConfigRequest{Namespace: c.namespace, Name: name, Version: version}, c.client.configs.GetConfig)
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

// ServeOptions says whom documents are served to, which rollouts go by.
type ServeOptions struct {
	// Subject is who asks: a tenant, a user or a host. Rollouts by percentage reach the same subjects each
	// time; who names none is reached by those to 100 % alone.
	Subject string
	// Labels are what rollouts by labels go by.
	Labels map[string]string
}

// Observe visits documents as they are served to somebody, by their names, and then all of them again after
// each change, until the context ends or the loop does. Those that were published in one transaction change
// together. A document that does not exist is left out. An error is the last thing that it yields: before
// the first visit a mistake, such as a permission that is missing, and later only what can never succeed, as with a
// credential that has been unknown for minutes.
func (c *Configs) Observe(ctx context.Context, names []string, opts *ServeOptions) iter.Seq2[map[string]*ConfigVersion, error] {
	return c.observe(ctx, names, opts, c.client.newLasting(false))
}

func (c *Configs) observe(ctx context.Context, names []string, opts *ServeOptions, lasts *lasting) iter.Seq2[map[string]*ConfigVersion, error] {
	opts = orNone(opts)
	return func(yield func(map[string]*ConfigVersion, error) bool) {
		served, serials, first := make(map[string]*ConfigVersion), []uint64(nil), true
		err := follow(ctx, c.client, lasts, func(wait *durationpb.Duration) *flotillav1.FetchConfigsRequest {
			return &flotillav1.FetchConfigsRequest{
				Namespace: c.namespace, Names: names, Subject: opts.Subject, Labels: opts.Labels, KnownSerials: serials, Wait: wait,
			}
		}, c.client.configs.FetchConfigs, func(response *flotillav1.FetchConfigsResponse) bool {
			if len(response.GetDocuments()) == 0 && !first {
				return true
			}
			next := maps.Clone(served) // the caller may keep the one from before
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

// List visits the documents whose names begin with a prefix, in the order of their names. An error is the last
// thing that it yields.
func (c *Configs) List(ctx context.Context, prefix string) iter.Seq2[*ConfigInfo, error] {
	return list(func(after *flotillav1.ConfigInfo) (*flotillav1.ListConfigsResponse, error) {
		req := &flotillav1.ListConfigsRequest{Namespace: c.namespace, Prefix: prefix, After: after.GetName()}
		return readAgain(ctx, c.client, req, c.client.configs.ListConfigs)
	}, (*flotillav1.ListConfigsResponse).GetConfigs, func(one *flotillav1.ConfigInfo) *ConfigInfo {
		return &ConfigInfo{Name: one.GetName(), Newest: one.GetNewestVersion(), Current: one.GetCurrentVersion(), Rollout: rolloutOf(one.GetRollout())}
	})
}

// History visits the versions of a document, the newest first, without their bodies. An error is the last thing
// that it yields.
func (c *Configs) History(ctx context.Context, name string) iter.Seq2[*ConfigVersion, error] {
	return list(func(before *flotillav1.ConfigDocument) (*flotillav1.ListConfigVersionsResponse, error) {
		req := &flotillav1.ListConfigVersionsRequest{Namespace: c.namespace, Name: name, Before: before.GetVersion()}
		return readAgain(ctx, c.client, req, c.client.configs.ListConfigVersions)
	}, (*flotillav1.ListConfigVersionsResponse).GetVersions, configVersion)
}

// Diff returns the changes from one version to another as a unified diff. 0 is the newest version for the
// later one, and the one before that for the earlier one.
func (c *Configs) Diff(ctx context.Context, name string, from, to uint64) (string, error) {
	req := &flotillav1.DiffConfigRequest{Namespace: c.namespace, Name: name, From: from, To: to}
	response, err := readAgain(ctx, c.client, req, c.client.configs.DiffConfig)
	return response.GetDiff(), err
}

// Rollback publishes an earlier version again, and returns the number of the new one. Of the options Expected,
// ReplacesRollout, Promote, Comment, Fence and RequestID are used.
func (c *Configs) Rollback(ctx context.Context, name string, version uint64, opts *PublishOptions) (uint64, error) {
	opts = orNone(opts)
	req := &flotillav1.RollbackConfigRequest{
		Namespace: c.namespace, RequestId: opts.RequestID, Name: name, Version: version, ExpectedVersion: opts.Expected,
		Comment: opts.Comment, ReplacesRollout: opts.ReplacesRollout, Promote: opts.Promote, Fence: opts.Fence.proto(),
	}
	req.RequestId = c.client.ids.or(req.GetRequestId())
	response, err := tryAgain(ctx, c.client, req, c.client.configs.RollbackConfig)
	return response.GetVersion(), err
}

// SetRollout changes who is served the version that is being rolled out.
func (c *Configs) SetRollout(ctx context.Context, name string, rollout Rollout) error {
	req := &flotillav1.SetRolloutRequest{Namespace: c.namespace, RequestId: c.client.ids.next(), Name: name, Rollout: rollout.proto()}
	_, err := tryAgain(ctx, c.client, req, c.client.configs.SetRollout)
	return err
}

// Promote serves everybody the version that is being rolled out, and so ends the rollout.
func (c *Configs) Promote(ctx context.Context, name string, version uint64) error {
	return c.endRollout(ctx, name, version, true)
}

// Abort ends a rollout: everybody is served the version from before.
func (c *Configs) Abort(ctx context.Context, name string, version uint64) error {
	return c.endRollout(ctx, name, version, false)
}

func (c *Configs) endRollout(ctx context.Context, name string, version uint64, promote bool) error {
	req := &flotillav1.EndRolloutRequest{Namespace: c.namespace, RequestId: c.client.ids.next(), Name: name, Version: version, Promote: promote}
	_, err := tryAgain(ctx, c.client, req, c.client.configs.EndRollout)
	return err
}

// Delete removes a document with all its versions. It is false if there was none.
func (c *Configs) Delete(ctx context.Context, name string) (bool, error) {
	req := &flotillav1.DeleteConfigRequest{Namespace: c.namespace, RequestId: c.client.ids.next(), Name: name}
	response, err := tryAgain(ctx, c.client, req, c.client.configs.DeleteConfig)
	return response.GetDeleted(), err
}
