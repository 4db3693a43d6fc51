package connectapi

import (
	"log/slog"
	"net/http"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// procedures returns the API methods that match a filter, by path.
func procedures(of func(protoreflect.MethodDescriptor) bool) map[string]protoreflect.MethodDescriptor {
	paths := make(map[string]protoreflect.MethodDescriptor)
	api := flotillav1.File_flotilla_v1_kv_proto.Package()
	protoregistry.GlobalFiles.RangeFilesByPackage(api, func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				method := service.Methods().Get(j)
				if of(method) {
					paths["/"+string(service.FullName())+"/"+string(method.Name())] = method
				}
			}
		}
		return true
	})
	return paths
}

func takesOneMessage(m protoreflect.MethodDescriptor) bool { return !m.IsStreamingClient() }

func isUnary(m protoreflect.MethodDescriptor) bool {
	return !m.IsStreamingClient() && !m.IsStreamingServer()
}

// limitBodyTime fails requests whose only message does not arrive in time, because a call's deadline does not
// interrupt the reading of a slow body. Client streams have no such limit.
func limitBodyTime(next http.Handler, timeout time.Duration, log *slog.Logger) http.Handler {
	bounded := procedures(takesOneMessage)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if bounded[r.URL.Path] != nil {
			if err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(timeout)); err != nil {
				log.Debug("failed to set the read deadline", "path", r.URL.Path, "err", err)
			}
		}
		next.ServeHTTP(w, r)
	})
}
