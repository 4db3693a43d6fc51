package peer

import (
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// Membership returns a client for a node's membership service, on the pooled connection. The error is
// *shards.UnreachableError if the node's address is unknown.
func (p *Pool) Membership(node string) (internalv1grpc.MembershipServiceClient, error) {
	l, err := p.link(node)
	if err != nil {
		return nil, err
	}
	return internalv1grpc.NewMembershipServiceClient(l.connection()), nil
}
