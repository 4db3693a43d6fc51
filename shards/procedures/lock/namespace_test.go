package lock_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

// namespace is an in-memory namespace that supports only locks and elections.
type namespace struct{ *proceduretest.Namespace }

func newNamespace() *namespace { return &namespace{proceduretest.New(lock.ID)} }

func must[A proto.Message](t *testing.T, n *namespace, req proto.Message) A {
	t.Helper()
	return proceduretest.Must[A](t, n.Namespace, req)
}
