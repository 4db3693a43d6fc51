package issuer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/cli/internal/allowflag"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// An editor changes one issuer without overwriting concurrent changes.
type editor struct {
	// ifVersion is the value of --if-version, or nil.
	ifVersion *uint64
}

// A changeFunc modifies an issuer, and returns the confirmation to print. If the issuer does not exist yet, only its
// name is set.
type changeFunc func(issuer *flotillav1.Issuer, exists bool) (done string, err error)

func bindEditor(cmd *cobra.Command) *editor {
	e := &editor{}
	cmdline.BindIfVersion(cmd, &e.ifVersion, versionShownBy)
	return e
}

// edit reads an issuer, changes it, and saves it. It fails if someone else changes the issuer in between.
func (e *editor) edit(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, name string, change changeFunc) error {
	current, err := find(ctx, tenant, name)
	if err != nil {
		return err
	}
	issuer := cmp.Or(current.Issuer, &flotillav1.Issuer{Name: name})
	done, err := change(issuer, current.Issuer != nil)
	if err != nil {
		return err
	}
	saved, err := tenant.SetIssuer(ctx, &flotillav1.SetIssuerRequest{Issuer: issuer, IfVersion: cmp.Or(e.ifVersion, &current.version)})
	if err != nil {
		return err
	}
	return out.PrintResult(stored{Issuer: saved.GetIssuer(), version: saved.GetVersion()}.object(), "%s\n", done)
}

func newSetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "set NAME", SuggestFor: []string{"create", "update"}, Short: "Create or change an issuer",
		Long: `Creates an issuer, or changes the given settings and keeps the others. A new issuer requires --url
and one rule, given by --claim and --allow. A token matches the rule if it has all of the claims. A
value that ends in * matches by prefix.

For an existing issuer, --claim and --allow replace all rules. If it has several, the command asks
first on a terminal, unless --yes is given. To keep them, use 'flotilla issuer add-rule'.`,
		Example: `  $ flotilla issuer set ci --url https://token.actions.githubusercontent.com \
      --claim 'sub=repo:acme/web:*' --allow read,write:deploys
  $ kubectl get --raw /openid/v1/jwks | flotilla issuer set pods --jwks-file - \
      --url https://kubernetes.default.svc --claim 'sub=system:serviceaccount:shop:*' --allow read:shop`,
	}
	f, e, yes, given := cmd.Flags(), bindEditor(cmd), cmdline.BindYes(cmd), bindRule(cmd, "required with --claim")
	url := f.String("url", "", "the issuer's HTTPS `URL`, as in the iss claim")
	audience := f.String("audience", "", "required aud claim: flotilla:TENANT or flotilla:TENANT:SUFFIX (initially flotilla:TENANT)")
	file := f.String("jwks-file", "", `file with the issuer's public keys as a JSON Web Key Set, or "-" for stdin`)
	discover := f.Bool("discover-keys", false, "fetch the public keys through OIDC discovery, as a new issuer does without --jwks-file")
	config.OnCommandLine(f, "url", "audience", "jwks-file", "discover-keys")
	cmd.MarkFlagsMutuallyExclusive("jwks-file", "discover-keys")
	var jwks string
	var rule *flotillav1.IssuerRule
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		if f.Changed("jwks-file") {
			if jwks, err = env.ReadSecret(*file); err != nil {
				return exit.Usagef("--jwks-file: %w", err)
			}
		}
		if f.Changed("claim") || f.Changed("allow") {
			rule, err = given.parse(env)
		}
		return err
	}
	return api.OwnTenantCommand(env, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, args []string) error {
		return e.edit(ctx, tenant, out, args[0], func(issuer *flotillav1.Issuer, exists bool) (string, error) {
			if !exists && (*url == "" || rule == nil) {
				return "", exit.Usagef("issuer %q does not exist, and a new issuer requires --url, --claim and --allow", args[0])
			}
			if f.Changed("url") {
				issuer.Issuer = strings.TrimSpace(*url)
			}
			if f.Changed("audience") {
				issuer.Audience = strings.TrimSpace(*audience)
			}
			if jwks != "" || *discover {
				issuer.Jwks = jwks
			}
			if rule != nil {
				if count := len(issuer.GetRules()); count > 1 {
					if err := env.ConfirmDelete(ctx, *yes, fmt.Sprintf("the %d existing rules of the issuer %s", count, args[0])); err != nil {
						return "", err
					}
				}
				issuer.Rules = []*flotillav1.IssuerRule{rule}
			}
			if exists {
				return "updated the issuer " + args[0], nil
			}
			return "created the issuer " + args[0], nil
		})
	})
}

func newAddRuleCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "add-rule NAME", Short: "Grant permissions to more of an issuer's tokens",
		Long: `Adds a rule to an issuer, unless it already has the same rule. A token matches the rule if it has all
of the claims. A value that ends in * matches by prefix. An issuer can have up to 16 rules.`,
		Example: "  $ flotilla issuer add-rule ci --claim 'sub=repo:acme/api:*' --claim ref=refs/heads/main --allow read:deploys",
	}
	e, given := bindEditor(cmd), bindRule(cmd, "required")
	var rule *flotillav1.IssuerRule
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		rule, err = given.parse(env)
		return err
	}
	return api.OwnTenantCommand(env, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, args []string) error {
		add := func() error {
			return e.edit(ctx, tenant, out, args[0], func(issuer *flotillav1.Issuer, exists bool) (string, error) {
				if !exists {
					return "", notFound(args[0])
				}
				if i := slices.IndexFunc(issuer.GetRules(), func(other *flotillav1.IssuerRule) bool { return proto.Equal(other, rule) }); i >= 0 {
					return fmt.Sprintf("the issuer %s already has this rule as rule %d", args[0], i+1), nil
				}
				issuer.Rules = append(issuer.Rules, rule)
				return fmt.Sprintf("added rule %d to the issuer %s", len(issuer.GetRules()), args[0]), nil
			})
		}
		if e.ifVersion != nil {
			return add()
		}
		return api.RetryConflicts(add)
	})
}

func newRemoveRuleCommand(env *term.Env) *cobra.Command {
	var number uint64
	cmd := &cobra.Command{
		Use: "remove-rule NAME NUMBER", SuggestFor: []string{"remove"}, Short: "Remove one of an issuer's rules",
		Long: `Removes the rule with the number that 'flotilla issuer get' shows, and renumbers the rules after it.
An issuer must keep at least one rule. On a terminal, it asks first unless --yes is given.`,
		Example: "  $ flotilla issuer remove-rule ci 2",
		PreRunE: cmdline.Arg(1, &number, cmdline.Number(16, "invalid rule number %q: see 'flotilla issuer get'")),
	}
	e, yes := bindEditor(cmd), cmdline.BindYes(cmd)
	return api.OwnTenantCommand(env, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, args []string) error {
		// A conflict is not retried, because the number may then refer to another rule.
		return e.edit(ctx, tenant, out, args[0], func(issuer *flotillav1.Issuer, exists bool) (string, error) {
			rules, i := issuer.GetRules(), int(number)-1
			switch {
			case !exists:
				return "", notFound(args[0])
			case i < 0 || i >= len(rules):
				return "", exit.NotFoundf("issuer %q has no rule %d: see 'flotilla issuer get'", args[0], number)
			case len(rules) == 1:
				return "", exit.Usagef("cannot remove the last rule: replace it with 'flotilla issuer set', or use 'flotilla issuer delete'")
			}
			what := fmt.Sprintf("rule %d (%s) of the issuer %s", number, allowflag.FormatClaims(rules[i].GetClaims()), args[0])
			issuer.Rules = slices.Delete(rules, i, i+1)
			return "removed " + what, env.ConfirmDelete(ctx, *yes, what)
		})
	})
}

// ruleFlags holds --claim and --allow, which define one rule.
type ruleFlags struct {
	claims []string
	allow  allowflag.Flag
}

// bindRule adds the flags to cmd. required says in the help when --allow is required.
func bindRule(cmd *cobra.Command, required string) *ruleFlags {
	r, f := &ruleFlags{}, cmd.Flags()
	f.StringArrayVar(&r.claims, "claim", nil, "required claim as `NAME=VALUE`; can be repeated")
	r.allow.Bind(f, required+`; "everything" allows all actions`)
	config.OnCommandLine(f, "claim", "allow")
	return r
}

func (r *ruleFlags) parse(env *term.Env) (*flotillav1.IssuerRule, error) {
	if len(r.claims) == 0 {
		return nil, exit.Usagef("--claim is required, as in --claim 'sub=repo:acme/web:*'")
	}
	claims, err := allowflag.ParseClaims(r.claims, "rule")
	if err != nil {
		return nil, err
	}
	permissions, err := r.allow.Permissions()
	if err != nil {
		return nil, err
	}
	if len(permissions) == 0 {
		return nil, exit.Usagef("--allow is required: use --allow everything for full access")
	}
	if !slices.ContainsFunc(slices.Collect(maps.Values(claims)), func(value string) bool { return value != "*" }) {
		env.Notef("warning: this rule matches any value of its claims, so anyone who can get a token from the issuer may have access")
	}
	return &flotillav1.IssuerRule{Claims: claims, Permissions: permissions}, nil
}
