package isolation

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// TestResponsesDoNotDependOnOtherTenants has one tenant call every procedure on both ports. A second tenant repeats the calls while a third
// writes to resources with the same names and IDs. The first two must get identical responses, and the third tenant's data must
// be unaffected.
func TestResponsesDoNotDependOnOtherTenants(t *testing.T) {
	t.Parallel()
	const marked, own = "belongs-to-a", "belongs-to-b"
	steps := script(own)
	called := make(map[string]step)
	for _, s := range steps {
		called[s.method] = s
	}
	known(t, called, append(methodsOf("flotilla.v1"), etcdMethods...))

	// Once any namespace has been deleted, new namespaces start at a revision derived from the time. Delete one now, so that all tenants in
	// this test behave alike.
	gone := as(newTenant(t).key).tenants
	_, err := gone.DeleteNamespaces(t.Context(), &flotillav1.DeleteNamespacesRequest{Names: []string{"default"}})
	require.NoError(t, err)

	alone := newActor(t, newTenant(t))
	var want []string
	for _, s := range steps {
		want = append(want, sinceBeginning(alone.do(t, s)))
	}
	other := newActor(t, newTenant(t))
	for _, s := range script(marked) {
		if !strings.HasPrefix(s.method, "TenantService.Delete") && !strings.HasPrefix(s.method, "KVService.Delete") && s.method != "LeaseService.RevokeLease" {
			other.do(t, s)
		}
	}
	before := other.possessions(t)
	require.Contains(t, before, marked)
	stop := other.noise(t)
	beside := newActor(t, newTenant(t))
	for i, s := range steps {
		got := beside.do(t, s)
		require.NotContains(t, got, marked, s.method)
		if s.varies == "" {
			require.Equal(t, want[i], sinceBeginning(got), "step %d, %s", i, s.method)
		}
	}
	stop()
	require.Equal(t, before, other.possessions(t), "what another tenant has was changed")
}

// sinceBeginning makes responses from different namespaces comparable. In each namespace, revisions and fencing tokens start at a
// timestamp multiplied by 1,000, so the function keeps only their last three digits. It also shortens those numbers inside message
// receipts.
func sinceBeginning(text string) string {
	text = regexp.MustCompile(`\b\d{13}(\d{3})\b`).ReplaceAllString(text, "+$1")
	return regexp.MustCompile(`\b[0-9a-z]{10,11}-[0-9a-z]+-[0-9a-z]+\b`).ReplaceAllStringFunc(text, func(receipt string) string {
		parts := strings.Split(receipt, "-") // the last part is a hash that covers the message ID
		token, err := strconv.ParseUint(parts[0], 36, 64)
		if err != nil {
			return receipt
		}
		return fmt.Sprintf("+%03d-%s", token%1000, parts[1])
	})
}

// The noise method keeps writing until the returned stop function is called. It writes to the namespace "other", which is excluded from
// comparisons.
func (a *actor) noise(t *testing.T) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	for i := range 4 {
		writing.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				_, err := as(a.tenant.key).kv.Put(ctx, &flotillav1.PutRequest{
					Namespace: "other", Key: []byte("app/a"), Value: fmt.Appendf(nil, "belongs-to-a %d", n), RequestId: fmt.Sprint(i, n),
				})
				if err != nil && ctx.Err() == nil {
					t.Errorf("write: %v", err)
					return
				}
			}
		})
	}
	return func() { cancel(); writing.Wait() }
}

// possessions returns all of a tenant's data, except for the namespace that the noise method writes to.
func (a *actor) possessions(t *testing.T) string {
	t.Helper()
	list := []step{
		call("TenantService.ListNamespaces", &flotillav1.ListNamespacesRequest{}),
		call("TenantService.ListAPIKeys", &flotillav1.ListAPIKeysRequest{}),
		call("TenantService.ListIssuers", &flotillav1.ListIssuersRequest{}),
		call("Lease.LeaseLeases", &pb.LeaseLeasesRequest{}),
		call("LeaseService.GetLease", &flotillav1.GetLeaseRequest{Id: 7, Keys: true}),
	}
	for _, ns := range []string{"default", "a", "a-b", "zone"} {
		list = append(list, call("KVService.Range", &flotillav1.RangeRequest{Namespace: ns}),
			call("LeaseService.ListLeases", &flotillav1.ListLeasesRequest{Namespace: ns}))
	}
	var text strings.Builder
	for _, s := range list {
		text.WriteString(a.do(t, s) + "\n")
	}
	return text.String()
}
