package machine

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// fencedMutation is a write request that may carry a fence, which is a fencing token that must still be valid.
type fencedMutation interface {
	mutation
	GetFence() *flotillav1.Fence
}

// fenced wraps the handler of a write, so that the write is rejected if its fencing token is stale. Key operations do not need
// the wrapper, because package mvcc checks their tokens.
func fenced[R fencedMutation, A proto.Message](c *internalv1.Command, apply func(*scope, R) (A, error)) func(*scope, R) (A, error) {
	return func(s *scope, req R) (A, error) {
		if f := req.GetFence(); f != nil && !predatesFenceCheck(c) {
			if err := s.CheckFence(f); err != nil {
				var none A
				return none, err
			}
		}
		return apply(s, req)
	}
}
