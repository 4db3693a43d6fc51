package connectapi_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/flotillakv/flotilla/gateway/protocols/connectapi"
)

func TestReflectionListsAndDescribesServices(t *testing.T) {
	t.Parallel()
	const service = "flotilla.v1.KVService"
	mux := http.NewServeMux()
	connectapi.MountReflection(mux, []string{service})
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	defer server.Close()
	conn, err := grpc.NewClient(server.Listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close()) }()

	for _, version := range []string{"v1", "v1alpha"} {
		stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true},
			"/grpc.reflection."+version+".ServerReflection/ServerReflectionInfo")
		require.NoError(t, err)
		var response reflectionv1.ServerReflectionResponse
		ask := func(request *reflectionv1.ServerReflectionRequest) {
			require.NoError(t, stream.SendMsg(request))
			require.NoError(t, stream.RecvMsg(&response))
		}

		ask(&reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_ListServices{}})
		require.Len(t, response.GetListServicesResponse().GetService(), 1)
		require.Equal(t, service, response.GetListServicesResponse().GetService()[0].GetName())

		ask(&reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: service}})
		var file descriptorpb.FileDescriptorProto
		require.NoError(t, proto.Unmarshal(response.GetFileDescriptorResponse().GetFileDescriptorProto()[0], &file))
		require.Equal(t, "flotilla/v1/kv.proto", file.GetName())

		require.NoError(t, stream.CloseSend())
		require.ErrorIs(t, stream.RecvMsg(&response), io.EOF)
	}
}
