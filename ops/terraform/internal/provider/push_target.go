package provider

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/terraform-plugin-framework-validators/mapvalidator"
	"github.com/hashicorp/terraform-plugin-framework-validators/stringvalidator"
	"github.com/hashicorp/terraform-plugin-framework/attr"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/schema/validator"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

type pushTarget struct {
	Namespace            string            `tfsdk:"namespace"`
	Queue                string            `tfsdk:"queue"`
	URL                  string            `tfsdk:"url"`
	Headers              map[string]string `tfsdk:"headers"`
	Timeout              types.String      `tfsdk:"timeout"`
	Concurrency          uint32            `tfsdk:"concurrency"`
	RetryPeriod          types.String      `tfsdk:"retry_period"`
	BackoffMin           types.String      `tfsdk:"backoff_min"`
	BackoffMax           types.String      `tfsdk:"backoff_max"`
	Paused               bool              `tfsdk:"paused"`
	SecretHeaders        map[string]string `tfsdk:"secret_headers_wo"`
	SecretHeadersVersion types.Int64       `tfsdk:"secret_headers_wo_version"`
	SecretHeaderNames    []string          `tfsdk:"secret_header_names"`
	SigningSecret        types.String      `tfsdk:"signing_secret_wo"`
	SigningSecretVersion types.Int64       `tfsdk:"signing_secret_wo_version"`
	GeneratedSecret      string            `tfsdk:"signing_secret"`
	Version              uint64            `tfsdk:"version"`
}

const (
	// pushQueueBytesMax leaves space in a queue's name for the suffix of its dead-letter queue.
	pushQueueBytesMax = 256 - len("/dead")
	concurrencyMax    = 1000
	timeoutMax        = 30 * time.Minute
	retryPeriodMax    = 30 * day
	backoffLeast      = 100 * time.Millisecond
)

func (*pushTarget) collection() (string, comparison) {
	return "headers", equivalence[map[string]string](sameHeaders).keeps
}

func (*pushTarget) schema() schema.Schema {
	return schema.Schema{
		Description: "A URL to which the cluster sends a queue's messages. Import ID: `NAMESPACE/QUEUE`.",
		Attributes: map[string]schema.Attribute{
			"namespace":    namespaceArgument(),
			"queue":        nameArgument("The queue's name."),
			"url":          requiredArgument("The HTTPS URL."),
			"headers":      mapArgument("Request headers that are not secret.", types.StringType),
			"timeout":      durationArgument("The timeout of each request.", "30s"),
			"concurrency":  countArgument("The limit for concurrent requests.", 10, 1),
			"retry_period": durationArgument("How long to retry a message before it is dead-lettered.", "3d"),
			"backoff_min":  durationArgument("The delay before the first retry.", "1s"),
			"backoff_max":  durationArgument("The longest delay between retries.", "1h"),
			"paused":       pausedArgument("Stops or resumes deliveries. A disabled target counts as paused."),
			"secret_headers_wo": schema.MapAttribute{
				Description: "Request headers that are stored encrypted, such as `Authorization`.",
				ElementType: types.StringType, Optional: true, Sensitive: true, WriteOnly: true,
				Validators: []validator.Map{mapvalidator.AlsoRequires(path.MatchRoot("secret_headers_wo_version"))},
			},
			"secret_headers_wo_version": schema.Int64Attribute{Optional: true, Description: "Change it to send new values of `secret_headers_wo`."},
			"secret_header_names":       schema.SetAttribute{Computed: true, ElementType: types.StringType, Description: "The names of the secret headers."},
			"signing_secret_wo": schema.StringAttribute{
				Description: "The signing secret: `whsec_` and 24 to 64 bytes in base64. By default, it is generated.",
				Optional:    true, Sensitive: true, WriteOnly: true,
				Validators: append(notEmpty(), stringvalidator.AlsoRequires(path.MatchRoot("signing_secret_wo_version"))),
			},
			"signing_secret_wo_version": schema.Int64Attribute{
				Optional: true, Description: "Change it to rotate the signing secret. Requests carry both signatures for 24 hours.",
			},
			"signing_secret": secretAttribute("The signing secret, if it was generated."),
			"version":        versionAttribute(),
		},
	}
}

func (p *pushTarget) identify(id string) (err error) {
	p.Namespace, p.Queue, err = splitID(id)
	return err
}

// plan derives the names of the secret headers from the configuration, so that an added or removed header is drift.
func (*pushTarget) plan(ctx context.Context, _ *api.Client, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	config, prior := attributes(ctx, req.Config, &resp.Diagnostics), attributes(ctx, req.State, &resp.Diagnostics)
	if headers, _ := config["secret_headers_wo"].(types.Map); !headers.IsUnknown() {
		var stored []string
		resp.Diagnostics.Append(req.State.GetAttribute(ctx, path.Root("secret_header_names"), &stored)...)
		names := keepHeaderNames(stored, slices.Collect(maps.Keys(headers.Elements())))
		resp.Diagnostics.Append(resp.Plan.SetAttribute(ctx, path.Root("secret_header_names"), names)...)
	}
	if rotates(prior["signing_secret_wo_version"], config["signing_secret_wo_version"]) {
		resp.Diagnostics.Append(resp.Plan.SetAttribute(ctx, path.Root("signing_secret"), types.StringUnknown())...)
	}
}

// rotates reports whether a secret's version asks for a new secret. Removing the version keeps the secret.
func rotates(prior, planned attr.Value) bool { return !planned.IsNull() && !planned.Equal(prior) }

func (p *pushTarget) check(ctx context.Context, c *api.Client, prior *pushTarget) error {
	err := cmp.Or(
		checkName("namespace", p.Namespace),
		procedure.CheckName("queue", cmp.Or(p.Queue, unknownName), pushQueueBytesMax),
		inArgument("url", webhook.Policy{Allowed: webhook.Anywhere()}.CheckURL(cmp.Or(p.URL, unknownURL))),
		inArgument("headers", webhook.CheckHeaders(p.Headers)),
		inArgument("secret_headers_wo", webhook.CheckHeaders(p.Headers, p.SecretHeaders)),
		procedure.Require(p.Concurrency <= concurrencyMax, "concurrency", "must be 1 to %d", concurrencyMax),
		procedure.CheckDuration("timeout", durationOf(p.Timeout), time.Second, timeoutMax),
		procedure.CheckDuration("retry_period", durationOf(p.RetryPeriod), time.Second, retryPeriodMax),
		procedure.CheckDuration("backoff_min", durationOf(p.BackoffMin), backoffLeast, webhook.DelayMax),
		procedure.CheckDuration("backoff_max", durationOf(p.BackoffMax), max(backoffLeast, durationOf(p.BackoffMin).AsDuration()), webhook.DelayMax),
	)
	if secret := api.TrimSecret(p.SigningSecret.ValueString()); secret != "" && (prior == nil || rotates(prior.SigningSecretVersion, p.SigningSecretVersion)) {
		err = cmp.Or(err, inArgument("signing_secret_wo", webhook.CheckSecret(secret)))
	}
	if err != nil || c == nil || p.URL == "" || prior != nil && prior.URL == p.URL {
		return err
	}
	return cmp.Or(prior, p).checkEgress(ctx, c, p.URL) // a new namespace may not exist yet
}

// checkEgress asks the cluster whether the operator allows a URL. No target has the request's version, so nothing is changed.
func (p *pushTarget) checkEgress(ctx context.Context, c *api.Client, url string) error {
	_, err := c.Push.SetPushTarget(ctx, &flotillav1.SetPushTargetRequest{
		Namespace: p.Namespace, Queue: cmp.Or(p.Queue, unknownName), IfVersion: new(uint64(math.MaxUint64)), Settings: &flotillav1.PushSettings{Url: url},
	})
	if api.Metadata(err, "field") == "settings.url" {
		return err
	}
	return nil
}

func (p *pushTarget) read(ctx context.Context, c *api.Client) error {
	got, err := c.Push.GetPushTarget(ctx, &flotillav1.GetPushTargetRequest{Namespace: p.Namespace, Queue: p.Queue})
	if err != nil {
		return err
	}
	target, s := got.GetTarget(), got.GetTarget().GetSettings()
	p.URL, p.Headers, p.Concurrency = s.GetUrl(), keepSpelling(p.Headers, emptyIfNil(s.GetHeaders()), sameHeaders), s.GetConcurrency()
	readDuration(&p.Timeout, s.GetTimeout(), "")
	readDuration(&p.RetryPeriod, s.GetRetryPeriod(), "")
	readDuration(&p.BackoffMin, s.GetBackoffMin(), "")
	readDuration(&p.BackoffMax, s.GetBackoffMax(), "")
	p.Paused = target.GetState() == flotillav1.PushState_PUSH_STATE_PAUSED || target.GetState() == flotillav1.PushState_PUSH_STATE_DISABLED
	p.setComputed(target)
	return nil
}

func (p *pushTarget) lacksCredential(ctx context.Context, c *api.Client) bool {
	got, _ := c.Push.GetPushTarget(ctx, &flotillav1.GetPushTargetRequest{Namespace: p.Namespace, Queue: p.Queue}) // read reports errors
	return got.GetTarget().GetPauseReason() == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_CREDENTIAL_REVOKED
}

func (p *pushTarget) create(ctx context.Context, c *api.Client) error {
	req := p.request(0)
	req.SigningSecret = api.TrimSecret(p.SigningSecret.ValueString())
	set, err := c.Push.SetPushTarget(ctx, req)
	p.GeneratedSecret = set.GetSigningSecret()
	p.setComputed(set.GetTarget())
	return err
}

func (p *pushTarget) update(ctx context.Context, c *api.Client, prior *pushTarget) error {
	req := p.request(prior.Version)
	req.Paused = p.Paused && (!prior.Paused || p.lacksCredential(ctx, c)) // other pauses keep their reason
	// The server does not keep secret headers for a new URL.
	sameNames := sameHeaderNames(slices.Collect(maps.Keys(p.SecretHeaders)), prior.SecretHeaderNames)
	if len(p.SecretHeaders) > 0 && sameNames && p.URL == prior.URL && !rotates(prior.SecretHeadersVersion, p.SecretHeadersVersion) {
		req.SecretHeaders, req.KeepSecretHeaders = nil, true
	}
	set, err := c.Push.SetPushTarget(ctx, req)
	if err != nil {
		return err
	}
	p.setComputed(set.GetTarget())
	rotate := rotates(prior.SigningSecretVersion, p.SigningSecretVersion)
	if set.GetSigningSecret() != "" && !rotate {
		return errors.New("the target was restored from another tenant or cluster, and has lost its signing secret: change signing_secret_wo_version")
	}
	// Rotate before resuming, so that no request is signed only with a secret that the receiver does not have.
	if p.GeneratedSecret = prior.GeneratedSecret; rotate {
		rotated, err := c.Push.RotatePushSecret(ctx, &flotillav1.RotatePushSecretRequest{
			Namespace: p.Namespace, Queue: p.Queue, SigningSecret: api.TrimSecret(p.SigningSecret.ValueString()),
		})
		if err != nil {
			return err
		}
		p.GeneratedSecret = rotated.GetSigningSecret()
		p.setComputed(rotated.GetTarget())
	}
	if prior.Paused && !p.Paused {
		resumed, err := c.Push.ResumePushTarget(ctx, &flotillav1.ResumePushTargetRequest{Namespace: p.Namespace, Queue: p.Queue})
		p.setComputed(resumed.GetTarget())
		return err
	}
	return nil
}

func (p *pushTarget) delete(ctx context.Context, c *api.Client) error {
	_, err := c.Push.DeletePushTarget(ctx, &flotillav1.DeletePushTargetRequest{Namespace: p.Namespace, Queue: p.Queue})
	return err
}

func (p *pushTarget) request(ifVersion uint64) *flotillav1.SetPushTargetRequest {
	return &flotillav1.SetPushTargetRequest{
		Namespace: p.Namespace, Queue: p.Queue, IfVersion: &ifVersion, Paused: p.Paused, SecretHeaders: p.SecretHeaders,
		Settings: &flotillav1.PushSettings{
			Url: p.URL, Headers: p.Headers, Timeout: durationOf(p.Timeout), Concurrency: p.Concurrency,
			RetryPeriod: durationOf(p.RetryPeriod), BackoffMin: durationOf(p.BackoffMin), BackoffMax: durationOf(p.BackoffMax),
		},
	}
}

func (p *pushTarget) setComputed(target *flotillav1.PushTarget) {
	p.Version, p.SecretHeaderNames = target.GetVersion(), keepHeaderNames(p.SecretHeaderNames, target.GetSecretHeaderNames())
}

// keepHeaderNames returns the prior names if they differ only in case.
func keepHeaderNames(prior, names []string) []string {
	if sameHeaderNames(prior, names) {
		return stringSet(prior)
	}
	return stringSet(names)
}
