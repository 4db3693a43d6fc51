package cli

import (
	"context"
	"sync"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// contendedIssuer is a fake server with one OIDC issuer, to which someone else adds a rule immediately after the first read.
type contendedIssuer struct {
	flotillav1connect.UnimplementedTenantServiceHandler

	mu      sync.Mutex
	issuer  *flotillav1.Issuer
	version uint64
}

func ruleFor(subject string) *flotillav1.IssuerRule {
	return &flotillav1.IssuerRule{Claims: map[string]string{"sub": subject}}
}

func (c *contendedIssuer) ListIssuers(context.Context, *flotillav1.ListIssuersRequest) (*flotillav1.ListIssuersResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	response := &flotillav1.ListIssuersResponse{Issuers: []*flotillav1.Issuer{proto.CloneOf(c.issuer)}, Versions: map[string]uint64{"ci": c.version}}
	if c.version == 1 {
		c.issuer.Rules = append(c.issuer.Rules, ruleFor("concurrent"))
		c.version++
	}
	return response, nil
}

func (c *contendedIssuer) SetIssuer(_ context.Context, req *flotillav1.SetIssuerRequest) (*flotillav1.SetIssuerResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if req.IfVersion != nil && req.GetIfVersion() != c.version {
		return nil, rejection(connect.CodeAborted, flotillav1.Reason_REASON_VERSION_MISMATCH)
	}
	c.issuer = req.GetIssuer()
	c.version++
	return &flotillav1.SetIssuerResponse{Issuer: c.issuer, Version: c.version}, nil
}

func (c *contendedIssuer) subjects() (subjects []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, rule := range c.issuer.GetRules() {
		subjects = append(subjects, rule.GetClaims()["sub"])
	}
	return subjects
}

func TestEditingAnOIDCIssuerKeepsConcurrentChanges(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		code int
		want []string
	}{
		{[]string{"add-rule", "ci", "--claim", "sub=new", "--allow", "read"}, exit.OK, []string{"a", "b", "concurrent", "new"}},
		{[]string{"add-rule", "ci", "--claim", "sub=new", "--allow", "read", "--if-version", "1"}, exit.Failed, []string{"a", "b", "concurrent"}},
		{[]string{"remove-rule", "ci", "1"}, exit.Failed, []string{"a", "b", "concurrent"}},
		{[]string{"set", "ci", "--audience", "flotilla:acme:ci"}, exit.Failed, []string{"a", "b", "concurrent"}},
	} {
		tenant := &contendedIssuer{version: 1, issuer: &flotillav1.Issuer{Name: "ci", Rules: []*flotillav1.IssuerRule{ruleFor("a"), ruleFor("b")}}}
		_, handler := flotillav1connect.NewTenantServiceHandler(tenant)
		code, _, stderr := run(t, append([]string{"issuer", "--api-url=" + serveFake(t, handler), "--api-key=key"}, c.args...)...)
		require.Equal(t, c.code, code, "%s: %s", c.args, stderr)
		require.Equal(t, c.want, tenant.subjects(), c.args)
	}
}
