package isolation

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// walked is a row of a permission table: a sample request for one RPC, and the permissions that the RPC requires.
type walked struct {
	// request builds a valid request.
	request func() proto.Message
	// needs is the set of required actions.
	needs tenancy.Action
	// whole means that the actions are required on all keys of the namespace, and tenant means that they are required on all
	// namespaces. If neither is set, they are required on the keys under walkPrefix.
	whole, tenant bool
	// inspects is set if the `inspect` action also allows the call.
	inspects bool
	// anybody explains why any credential for the namespace is sufficient.
	anybody string
	// nobody explains why all authenticated callers are rejected.
	nobody string
	// public explains why no credential is required.
	public string
}

const (
	walkPrefix    = "walk."
	walkNamespace = "default"
)

// actionsOf splits a set into its individual actions.
func actionsOf(set tenancy.Action) (list []tenancy.Action) {
	for a := tenancy.Action(1); a <= tenancy.ActionQueuePush; a <<= 1 {
		if set&a != 0 {
			list = append(list, a)
		}
	}
	return list
}

// enough returns the minimal permissions for the call.
func (w walked) enough() tenancy.Permissions {
	switch {
	case w.anybody != "":
		return tenancy.Permissions{{Actions: tenancy.ActionQueueSend, Namespace: walkNamespace, Prefix: []byte("x")}}
	case w.tenant:
		return tenancy.Permissions{{Actions: w.needs}}
	case w.whole:
		return tenancy.Permissions{{Actions: w.needs, Namespace: walkNamespace}}
	default:
		return tenancy.Permissions{{Actions: w.needs, Namespace: walkNamespace, Prefix: []byte(walkPrefix)}}
	}
}

// short returns permission sets that are broad but still insufficient for the call, keyed by a description.
func (w walked) short() map[string]tenancy.Permissions {
	const all = tenancy.AllActions | tenancy.ActionQueuePush
	short := map[string]tenancy.Permissions{
		"another namespace": {{Actions: all, Namespace: "other"}},
	}
	if w.anybody != "" {
		return short
	}
	elsewhere := []byte("elsewhere/")
	short["another prefix"] = tenancy.Permissions{{Actions: all, Namespace: walkNamespace, Prefix: elsewhere}}
	short["another prefix in all namespaces"] = tenancy.Permissions{{Actions: all, Prefix: elsewhere}}
	for _, a := range actionsOf(w.needs) {
		if a == tenancy.ActionQueuePush { // remove admin too, or the remaining actions would count as full access, which implies push
			a |= tenancy.ActionAdmin
		}
		short[fmt.Sprintf("all but %s", a)] = tenancy.Permissions{{Actions: all &^ a}}
		short[fmt.Sprintf("%s elsewhere", a)] = tenancy.Permissions{
			{Actions: all &^ a}, {Actions: all, Namespace: "other"}, {Actions: all, Prefix: elsewhere},
		}
	}
	if w.whole || w.tenant {
		short["a prefix"] = tenancy.Permissions{{Actions: all, Namespace: walkNamespace, Prefix: []byte(walkPrefix)}}
		short["all keys in two parts"] = tenancy.Permissions{{Actions: all, Prefix: []byte{0}}, {Actions: all, Prefix: []byte{0xff}}}
	}
	if w.tenant {
		short["one namespace"] = tenancy.Permissions{{Actions: all, Namespace: walkNamespace}}
	}
	return short
}

// walker calls every procedure of a port as one tenant.
type walker struct {
	tenant *tenant
	// keys caches the created keys by their permissions.
	keys map[string][2]string
}

func newWalker(t *testing.T) *walker {
	t.Helper()
	return &walker{tenant: newTenant(t), keys: make(map[string][2]string)}
}

// credentials returns an API key and a token with the given permissions. The token comes from a tenant-wide key.
func (w *walker) credentials(t *testing.T, permissions tenancy.Permissions) [2]string {
	t.Helper()
	name := fmt.Sprint(permissions)
	if found, ok := w.keys[name]; ok {
		return found
	}
	w.keys[name] = [2]string{
		w.tenant.allow(t, permissions...),
		exchange(t, w.tenant.key, &flotillav1.ExchangeTokenRequest{Permissions: permissions.Proto()}),
	}
	return w.keys[name]
}

// requireVerdict calls a procedure, and names the caller if the verdict is unexpected.
func requireVerdict(t *testing.T, want verdict, c caller, method protoreflect.MethodDescriptor, who, credential string, request proto.Message) {
	t.Helper()
	got := c.call(t.Context(), method, credential, request)
	require.Equal(t, want, got.verdict(), "%s for %s: %v", procedureOf(method), who, got.err)
}

// permissions calls a procedure with sufficient and with insufficient permissions.
func (w *walker) permissions(t *testing.T, c caller, method protoreflect.MethodDescriptor, row walked) {
	t.Helper()
	kinds := [2]string{"a key of", "a token of"}
	if row.nobody != "" {
		requireVerdict(t, unimplemented, c, method, "the tenant's owner", w.tenant.key, row.request())
		return
	}
	requireVerdict(t, served, c, method, "the tenant's owner", w.tenant.key, row.request())
	for i, credential := range w.credentials(t, row.enough()) {
		requireVerdict(t, served, c, method, kinds[i]+" just enough", credential, row.request())
	}
	for name, permissions := range row.short() {
		for i, credential := range w.credentials(t, permissions) {
			requireVerdict(t, denied, c, method, kinds[i]+" "+name, credential, row.request())
		}
	}
	if row.anybody != "" {
		return
	}
	for _, prefix := range []string{"", walkPrefix, "elsewhere/"} {
		want := denied
		if row.inspects && prefix != "elsewhere/" {
			want = served
		}
		for i, credential := range w.credentials(t, tenancy.Permissions{{Actions: tenancy.ActionInspect, Prefix: []byte(prefix)}}) {
			requireVerdict(t, want, c, method, kinds[i]+" inspect on "+strconv.Quote(prefix), credential, row.request())
		}
	}
}
