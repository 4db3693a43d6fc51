package etcd

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
)

// elsewhereStatus reports that another cluster serves the namespace, in a way that makes clientv3 fail over if it has the
// endpoints of both.
//
// clientv3 does not retry a write that fails with Unavailable. It does retry any call that fails with Canceled on the next
// endpoint, as long as its own context is live. That code is safe here only because nothing was applied.
type elsewhereStatus struct{ away *namespaces.ElsewhereError } //nolint:errname // it is named for what grpc makes of it

func (e elsewhereStatus) Error() string {
	return "flotilla: " + e.away.Error() + ": nothing was applied, send the request there"
}

// GRPCStatus returns the status for a unary call.
func (e elsewhereStatus) GRPCStatus() *status.Status { return status.New(codes.Canceled, e.Error()) }

// ofStream returns the error for a stream. The client reopens watches and keep-alives only after Unavailable.
func (e elsewhereStatus) ofStream() error { return status.Error(codes.Unavailable, e.Error()) }

// ofList returns the error for a RangeStream that has sent nothing. The client never retries that call, so kube-apiserver would
// fail the list. Unimplemented makes it fall back to paginated reads, which the client does retry.
func (e elsewhereStatus) ofList() error { return status.Error(codes.Unimplemented, e.Error()) }
