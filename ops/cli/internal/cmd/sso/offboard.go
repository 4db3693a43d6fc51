package sso

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newOffboardCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "offboard PERSON", Short: "Revoke a person's sessions, API keys and issuers, and pause their push targets",
		Long: `Lists everything that belongs to a person, asks for confirmation, and revokes it. This includes the
keys and issuers that were created with their keys. Disable the person at the provider first, or they
can sign in again. It is safe to repeat the command.

Finding push targets requires the queue-push and queue-receive permissions, and wakes sleeping
namespaces. The person's triggers are paused too, which requires watch and queue-send.`,
		Example: `  $ flotilla sso offboard ann@example.com --dry-run
  $ flotilla sso offboard ann@example.com`,
	}
	out, yes := output.Bind(env, cmd), cmdline.BindYes(cmd)
	dryRun := cmd.Flags().Bool("dry-run", false, "list what would be revoked, but change nothing")
	config.OnCommandLine(cmd.Flags(), "dry-run")
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, cfg flotilla.Config, args []string) error {
		sso, err := api.NewSSOClient(cfg)
		if err != nil {
			return err
		}
		o := &offboarding{client: client, sso: sso, out: out, person: args[0]}
		if name, ok := strings.CutPrefix(o.person, "user:"); ok && strings.Contains(name, "/") { // as the audit log shows it
			_, o.person, _ = strings.Cut(name, "/")
		}
		return o.run(ctx, *dryRun, *yes)
	})
}

// An offboarding is one run of the command.
type offboarding struct {
	client *flotilla.Client
	sso    flotillav1connect.SSOServiceClient
	out    *output.Printer
	person string
	// keys describes the tenant's API keys by ID, as they were before any was revoked.
	keys map[string]string
}

// A holding is something that belongs to the person.
type holding struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"`
	Detail string `json:"detail,omitempty"`
}

func (o *offboarding) run(ctx context.Context, dryRun, yes bool) error {
	keys, err := o.client.APIKeys(ctx)
	if err != nil {
		return err
	}
	o.keys = make(map[string]string, len(keys))
	for _, key := range keys {
		used := "never used"
		if !key.LastUse.IsZero() {
			used = "last used " + key.LastUse.UTC().Format("2006-01-02 15:04 MST")
		}
		o.keys[key.ID] = fmt.Sprintf("%q, %s", key.Description, used)
	}
	var list []holding
	if dryRun || !yes && o.out.Interactive() {
		if list, err = o.pass(ctx, false); dryRun || len(list) == 0 {
			return o.report(list, err, "nothing was changed")
		}
		if err != nil {
			o.out.Note(err.Error())
		}
		if err := printHoldings(o.out.Err, list); err != nil {
			return err
		}
		if !o.out.Confirm(ctx, "Revoke these credentials, and pause these push targets? (--yes skips this question)", false) {
			return errors.New("nothing was changed")
		}
	}
	list, err = o.pass(ctx, true)
	return o.report(list, err, "the credentials are revoked, and the push targets are paused")
}

// pass lists the person's holdings, and revokes them if apply is set. Credentials come first, so that the person cannot
// resume a target, and so that a namespace that cannot be read does not delay them. The list is valid even with an error.
func (o *offboarding) pass(ctx context.Context, apply bool) (list []holding, err error) {
	call, cancel := context.WithTimeout(ctx, api.CallTimeout)
	defer cancel()
	found, err := o.sso.OffboardPerson(call, &flotillav1.OffboardPersonRequest{Person: o.person, DryRun: !apply})
	if err != nil {
		return nil, err
	}
	for _, id := range found.GetSessionIds() {
		list = append(list, holding{Kind: "session", Name: id})
	}
	for _, id := range found.GetApiKeyIds() {
		list = append(list, holding{Kind: "API key", Name: id, Detail: o.keys[id]})
	}
	for _, name := range found.GetIssuers() {
		list = append(list, holding{Kind: "issuer", Name: name})
	}
	namespaces, err := api.Collect(o.client.Namespaces(ctx))
	for _, ns := range namespaces {
		if ctx.Err() != nil {
			return list, ctx.Err()
		}
		targets, failed := o.pushTargets(ctx, ns.Name, found, apply)
		triggers, triggersErr := o.triggers(ctx, ns.Name, found, apply)
		list, failed = slices.Concat(list, targets, triggers), cmp.Or(failed, triggersErr)
		if failed != nil && err == nil {
			err = fmt.Errorf("check the push targets and triggers of namespace %s: %w", ns.Name, failed)
		}
	}
	if err != nil {
		err = exit.WithHint(err, "some push targets may be missing: repeat the command")
	}
	return list, err
}

// pushTargets lists the person's targets in a namespace, and pauses them if apply is set.
func (o *offboarding) pushTargets(ctx context.Context, namespace string, found *flotillav1.OffboardPersonResponse, apply bool) (list []holding, _ error) {
	targets := o.client.Namespace(namespace).PushTargets
	for target, err := range targets.List(ctx, "") {
		if err != nil {
			return list, err
		}
		kind, _, _ := strings.Cut(target.SetBy, ":")
		_, name, _ := strings.Cut(target.SetBy, "/")
		// Once a key and its successors are revoked, its targets stay paused, so a repeated command has nothing to do.
		revoked := target.PauseReason == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_CREDENTIAL_REVOKED
		if _, exists := o.keys[name]; kind == "key" && !exists && target.KeyPerson == "" && target.PauseReason == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_UNSPECIFIED {
			// The key's successor keeps the target running, and the target may be too old to have recorded a person.
			o.out.Notef("check the URL of push target %s: it was set with API key %s, which has since been rotated", term.Quote(namespace+"/"+target.Queue), term.Quote(name))
		}
		if !o.owns(found, target.SetBy, target.KeyPerson, revoked) || target.PauseReason == flotillav1.PushPauseReason_PUSH_PAUSE_REASON_REQUESTED {
			continue
		}
		if apply { // even if it shows as paused, which a new role could undo
			if err := targets.Pause(ctx, target.Queue); err != nil {
				return list, err
			}
		}
		_, host, _ := strings.Cut(target.Settings.URL, "//")
		host = host[:strings.IndexAny(host+"/", "/?")] // the rest may contain a token
		list = append(list, holding{Kind: "push target", Name: namespace + "/" + target.Queue, Detail: "sends to " + host})
	}
	return list, nil
}

// triggers is like pushTargets.
func (o *offboarding) triggers(ctx context.Context, namespace string, found *flotillav1.OffboardPersonResponse, apply bool) (list []holding, unchecked error) {
	triggers := o.client.Namespace(namespace).Triggers
	for t, err := range triggers.List(ctx, "") {
		switch {
		case errors.Is(err, flotilla.ErrPermissionDenied), err == nil && t.SetBy == "":
			unchecked = errors.New("this credential may not read all triggers")
			continue
		case err != nil:
			return list, err
		}
		revoked := t.PauseReason == flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_CREDENTIAL_REVOKED
		if !o.owns(found, t.SetBy, t.KeyPerson, revoked) || t.PauseReason == flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_REQUESTED {
			continue
		}
		if apply {
			if err := triggers.Pause(ctx, t.Name); err != nil {
				return list, err
			}
		}
		list = append(list, holding{Kind: "trigger", Name: namespace + "/" + t.Name, Detail: "sends to queue " + t.Settings.Queue})
	}
	return list, unchecked
}

// owns reports whether the credential that set a push target or trigger belongs to the person.
func (o *offboarding) owns(found *flotillav1.OffboardPersonResponse, setBy, keyPerson string, revoked bool) bool {
	kind, _, _ := strings.Cut(setBy, ":")
	_, name, _ := strings.Cut(setBy, "/")
	return map[string]bool{
		"user":   strings.EqualFold(name, o.person),
		"key":    slices.Contains(found.GetApiKeyIds(), name) || !revoked && strings.EqualFold(keyPerson, o.person),
		"issuer": slices.Contains(found.GetIssuers(), name),
	}[kind]
}

func (o *offboarding) report(list []holding, err error, done string) error {
	switch {
	case len(list) == 0 && err != nil:
		return err
	case o.out.JSON:
		return errors.Join(err, o.out.PrintJSON(append([]holding{}, list...)))
	case len(list) == 0:
		o.out.Notef("nothing belongs to %s: check the name, unless you have already offboarded them", term.Quote(o.person))
		return nil
	}
	if err = errors.Join(err, printHoldings(o.out.Out, list)); err == nil {
		o.out.Note(done)
	}
	return err
}

func printHoldings(to io.Writer, list []holding) error {
	rows := make([][]string, len(list))
	for i, h := range list {
		rows[i] = []string{h.Kind, term.Quote(h.Name), cmp.Or(h.Detail, "-")}
	}
	return output.Table(to, []string{"KIND", "NAME", "DETAIL"}, rows)
}
