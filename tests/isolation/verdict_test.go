package isolation

import (
	"errors"
	"slices"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// verdict is the authorization outcome of a call.
type verdict string

const (
	// The served verdict means that the call passed authorization. It either succeeded, or returned an error that only an authorized
	// caller can get.
	served          verdict = "served"
	unauthenticated verdict = "unauthenticated"
	denied          verdict = "denied"
	// unimplemented means that the call is unavailable to all callers.
	unimplemented verdict = "unimplemented"
)

// The verdict method classifies the outcome of a call. It also looks for an error embedded in a successful response, such as the error of
// a batch's only operation.
func (a answer) verdict() verdict {
	if a.err == nil {
		if a.message == nil { // the call used a typed client
			return served
		}
		if code := codeInside(a.message); code != 0 {
			return verdictOfCode(code)
		}
		return served
	}
	if failed := new(connect.Error); errors.As(a.err, &failed) {
		return verdictOfCode(failed.Code())
	}
	return verdictOfText(status.Code(a.err).String(), rpctypes.ErrorDesc(a.err))
}

// verdictOfCode classifies an RPC code. Validation errors are inconclusive, because validation may run before authorization.
func verdictOfCode(code connect.Code) verdict {
	switch code {
	case connect.CodeUnauthenticated:
		return unauthenticated
	case connect.CodePermissionDenied:
		return denied
	case connect.CodeUnimplemented:
		return unimplemented
	case connect.CodeNotFound, connect.CodeAlreadyExists, connect.CodeOutOfRange, connect.CodeFailedPrecondition, connect.CodeAborted:
		return served
	default:
		return verdict(code.String())
	}
}

// verdictOfText classifies an etcd error by its text, because the lock and election services return errors without their codes.
func verdictOfText(code, text string) verdict {
	is := func(list ...error) bool {
		return slices.ContainsFunc(list, func(e error) bool { return rpctypes.ErrorDesc(e) == text })
	}
	switch {
	case is(rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCAuthFailed):
		return unauthenticated
	case is(rpctypes.ErrGRPCPermissionDenied):
		return denied
	case is(rpctypes.ErrGRPCCompacted, rpctypes.ErrGRPCFutureRev, rpctypes.ErrGRPCLeaseNotFound, rpctypes.ErrGRPCLeaseExist):
		return served
	case code == "Unimplemented":
		return unimplemented
	case text == "election: no leader", text == "election: not leader":
		return served
	default:
		return verdict(code + ": " + text)
	}
}

// codeInside returns the code of an error embedded in a response, or 0. An embedded error is a nested flotilla.v1.Error or the cancel
// reason of an etcd watch.
func codeInside(m protoreflect.Message) (code connect.Code) {
	if m.Descriptor().FullName() == "flotilla.v1.Error" {
		return connect.Code(m.Get(m.Descriptor().Fields().ByName("code")).Uint())
	}
	if m.Descriptor().FullName() == "etcdserverpb.WatchResponse" &&
		m.Get(m.Descriptor().Fields().ByName("cancel_reason")).String() == rpctypes.ErrGRPCPermissionDenied.Error() {
		return connect.CodePermissionDenied
	}
	m.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.IsMap() || field.Message() == nil:
		case field.IsList():
			for i := range value.List().Len() {
				code = max(code, codeInside(value.List().Get(i).Message()))
			}
		default:
			code = codeInside(value.Message())
		}
		return code == 0
	})
	return code
}

// methodsOf returns the methods of all services in the given protobuf packages.
func methodsOf(packages ...protoreflect.FullName) []protoreflect.MethodDescriptor {
	var all []protoreflect.MethodDescriptor
	for _, name := range packages {
		protoregistry.GlobalFiles.RangeFilesByPackage(name, func(file protoreflect.FileDescriptor) bool {
			for i := range file.Services().Len() {
				service := file.Services().Get(i)
				for j := range service.Methods().Len() {
					all = append(all, service.Methods().Get(j))
				}
			}
			return true
		})
	}
	return all
}

// The known function checks that a table lists exactly the given RPC methods.
func known[R any](t *testing.T, table map[string]R, methods []protoreflect.MethodDescriptor) {
	t.Helper()
	names := make(map[string]bool)
	for _, method := range methods {
		name := string(method.Parent().Name()) + "." + string(method.Name())
		names[name] = true
		require.Contains(t, table, name, "this RPC is not covered: add it to the table")
	}
	for name := range table {
		require.True(t, names[name], "%s does not exist any more", name)
	}
}

// requireReason checks the reason in the details of an RPC error.
func requireReason(t *testing.T, err error, want flotillav1.Reason) {
	t.Helper()
	var failed *connect.Error
	require.ErrorAs(t, err, &failed)
	var got flotillav1.Reason
	for _, detail := range failed.Details() {
		value, _ := detail.Value() // nil for an unknown type
		if info, ok := value.(*flotillav1.ErrorInfo); ok {
			got = info.GetReason()
		}
	}
	require.Equal(t, want, got, "%v", err)
}
