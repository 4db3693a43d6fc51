package etcd

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	goruntime "runtime"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/slicedjson"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3lockpb"
)

// newJSON serves the procedures as JSON, as etcd does.
func (s *Server) newJSON(life context.Context) (*runtime.ServeMux, error) {
	mux := runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, marshaler{&runtime.JSONPb{
			UseProtoNames: true, DiscardUnknown: true,
		}}),
		runtime.WithOutgoingHeaderMatcher(func(key string) (string, bool) {
			return http.CanonicalHeaderKey(key), strings.HasPrefix(key, "flotilla-") || key == retryAfterKey
		}),
	)
	return mux, errors.Join(
		gw.RegisterKVHandlerClient(life, mux, pb.NewKVClient(s.calls)),
		gw.RegisterWatchHandlerClient(life, mux, pb.NewWatchClient(s.calls)),
		gw.RegisterLeaseHandlerClient(life, mux, pb.NewLeaseClient(s.calls)),
		gw.RegisterClusterHandlerClient(life, mux, pb.NewClusterClient(s.calls)),
		gw.RegisterMaintenanceHandlerClient(life, mux, pb.NewMaintenanceClient(s.calls)),
		gw.RegisterAuthHandlerClient(life, mux, pb.NewAuthClient(s.calls)),
		handleJSON[v3lockpb.LockRequest, v3lockpb.LockResponse](s.calls, mux, "/v3/lock/lock", "/v3lockpb.Lock/Lock"),
		handleJSON[v3lockpb.UnlockRequest, v3lockpb.UnlockResponse](s.calls, mux, "/v3/lock/unlock", "/v3lockpb.Lock/Unlock"),
		handleJSON[v3electionpb.CampaignRequest, v3electionpb.CampaignResponse](s.calls, mux, "/v3/election/campaign", "/v3electionpb.Election/Campaign"),
		handleJSON[v3electionpb.ProclaimRequest, v3electionpb.ProclaimResponse](s.calls, mux, "/v3/election/proclaim", "/v3electionpb.Election/Proclaim"),
		handleJSON[v3electionpb.LeaderRequest, v3electionpb.LeaderResponse](s.calls, mux, "/v3/election/leader", "/v3electionpb.Election/Leader"),
		handleJSON[v3electionpb.ResignRequest, v3electionpb.ResignResponse](s.calls, mux, "/v3/election/resign", "/v3electionpb.Election/Resign"),
		handleJSON[v3electionpb.LeaderRequest, v3electionpb.LeaderResponse](s.calls, mux, observePath, "/v3electionpb.Election/Observe"),
	)
}

// marshaler matches the etcd JSON marshaler, except that malformed JSON on a request stream is treated as EOF. The generated
// handlers would only log the error.
type marshaler struct{ *runtime.JSONPb }

// Marshal implements runtime.Marshaler. Other requests may run between the slices of a large response.
//
// Errors also get the fields that etcd had until 3.5. Without them, Patroni cannot tell errors apart, and the etcd client of
// APISIX fails on a stream's error instead of trying another node.
func (m marshaler) Marshal(value any) ([]byte, error) {
	switch v := value.(type) {
	case *statuspb.Status:
		return json.Marshal(map[string]any{"code": v.GetCode(), "message": v.GetMessage(), "error": v.GetMessage()})
	case map[string]proto.Message:
		if s, ok := v["error"].(*statuspb.Status); ok { // the last line of a failed stream
			code := runtime.HTTPStatusFromCode(codes.Code(s.GetCode()))
			return json.Marshal(map[string]any{"error": map[string]any{
				"code": s.GetCode(), "message": s.GetMessage(), "grpc_code": s.GetCode(), "http_code": code, "http_status": http.StatusText(code),
			}})
		}
	case proto.Message:
		return slicedjson.Marshal(m.MarshalOptions, v, goruntime.Gosched)
	}
	return m.JSONPb.Marshal(value)
}

// NewDecoder implements runtime.Marshaler.
func (m marshaler) NewDecoder(r io.Reader) runtime.Decoder {
	decoder := m.JSONPb.NewDecoder(r)
	return runtime.DecoderFunc(func(into any) error {
		err := decoder.Decode(into)
		switch into.(type) {
		case *pb.WatchRequest, *pb.LeaseKeepAliveRequest:
			if err != nil {
				return io.EOF
			}
		}
		return err //nolint:wrapcheck // its text is told
	})
}

// observePath is the only lock or election route that streams its responses.
const observePath = "/v3/election/observe"

// message is a pointer to a message of type M.
type message[M any] interface {
	*M
	proto.Message
}

// handleJSON serves a procedure that has no generated handler, and behaves like the generated handlers.
func handleJSON[Q, A any, PQ message[Q], PA message[A]](c *calls, mux *runtime.ServeMux, path, method string) error {
	return mux.HandlePath(http.MethodPost, path, func(w http.ResponseWriter, r *http.Request, _ map[string]string) { //nolint:wrapcheck // a wrong path is a mistake here
		in, out := runtime.MarshalerForRequest(mux, r)
		ctx, err := runtime.AnnotateContext(r.Context(), mux, r, method, runtime.WithHTTPPathPattern(path))
		if err != nil {
			runtime.HTTPError(r.Context(), mux, out, w, r, err)
			return
		}
		request := PQ(new(Q))
		if err := in.NewDecoder(r.Body).Decode(request); err != nil && !errors.Is(err, io.EOF) {
			runtime.HTTPError(ctx, mux, out, w, r, status.Error(codes.InvalidArgument, err.Error()))
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		var told runtime.ServerMetadata
		if path == observePath {
			next, err := c.follow(ctx, method, request)
			if err != nil {
				runtime.HTTPError(ctx, mux, out, w, r, err)
				return
			}
			runtime.ForwardResponseStream(runtime.NewServerMetadataContext(ctx, told), mux, out, w, r, func() (proto.Message, error) {
				response := PA(new(A))
				return response, next(response)
			})
			return
		}
		response := PA(new(A))
		err = c.Invoke(ctx, method, request, response, grpc.Header(&told.HeaderMD))
		ctx = runtime.NewServerMetadataContext(ctx, told)
		if err != nil {
			runtime.HTTPError(ctx, mux, out, w, r, err)
			return
		}
		runtime.ForwardResponseMessage(ctx, mux, out, w, r, response)
	})
}

// follow opens a stream with one request, and returns a function that receives its responses.
func (c *calls) follow(ctx context.Context, method string, request proto.Message) (next func(any) error, err error) {
	stream, err := c.NewStream(ctx, nil, method)
	if err != nil {
		return nil, err
	}
	if err := stream.SendMsg(request); err != nil {
		return nil, err //nolint:wrapcheck // it is told as it is
	}
	return stream.RecvMsg, stream.CloseSend() //nolint:wrapcheck // the same
}
