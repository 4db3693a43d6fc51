package namespaces

import (
	"context"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// ElsewhereError rejects a request for a namespace that another cluster serves. Nothing was applied.
type ElsewhereError struct {
	// Address identifies the other cluster.
	Address string
}

func (e *ElsewhereError) Error() string { return "the namespace is served by " + e.Address }

// ClientError returns the error that clients see.
func (e *ElsewhereError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
		Advice: "nothing was applied, send the request there", Metadata: refusal.Metadata{"elsewhere": e.Address},
	}
}

// CheckHere returns an *ElsewhereError if another cluster serves the namespace.
func CheckHere(r *internalv1.NamespaceRecord) error {
	if away := r.GetElsewhere(); away != nil {
		return &ElsewhereError{Address: away.GetAddress()}
	}
	return nil
}

// RequireServed reads the record of a namespace that this cluster serves.
func RequireServed(ctx context.Context, st *store.Store, tenant tenancy.TenantID, name string) (store.Record[*internalv1.NamespaceRecord], error) {
	r, err := st.RequireNamespace(ctx, tenant, name)
	if err == nil {
		err = CheckHere(r.Message)
	}
	return r, err
}
