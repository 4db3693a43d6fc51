package protocols_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"go/build"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	reflect "reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/protocols/sqs"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// The protocols table has a row for each way to call a node. Protocols in the same family return the same errors.
var protocols = []struct {
	name, family, pkg string
	connect           func(*fixture) client
}{
	{"Connect", "native", "gateway/protocols/connectapi", func(f *fixture) client { return unaryClient(f, false, connect.WithProtoJSON()) }},
	{"gRPC", "native", "gateway/protocols/connectapi", func(f *fixture) client { return unaryClient(f, true, connect.WithGRPC()) }},
	{"pipeline", "native", "gateway/protocols/connectapi", pipelineClient},
	{"HTTP", "native", "gateway/protocols/rest", restClient},
	{"etcd-gRPC", "etcd", "gateway/protocols/etcd", etcdGRPCClient},
	{"etcd-JSON", "etcd", "gateway/protocols/etcd", etcdJSONClient},
	{"SQS", "SQS", "gateway/protocols/sqs", sqsClient},
}

// TestProtocolsTableListsEveryProtocol checks that the `protocols` table is complete. It assumes that each gateway package that imports
// the `route` package implements a protocol.
func TestProtocolsTableListsEveryProtocol(t *testing.T) {
	t.Parallel()
	// These packages import the `route` package, but do not implement a client protocol.
	known := []string{"gateway", "gateway/services/admin", "gateway/services/scrape", "gateway/services/push"}
	for _, p := range protocols {
		known = append(known, p.pkg)
	}
	var found []string
	require.NoError(t, fs.WalkDir(os.DirFS("../.."), "gateway", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			if pkg, _ := build.ImportDir("../../"+path, 0); slices.Contains(pkg.Imports, reflect.TypeFor[route.Executor]().PkgPath()) {
				found = append(found, path)
			}
		}
		return err
	}))
	require.ElementsMatch(t, slices.Compact(known), found, "add the new protocol to the table")
}

// A client offers the same operations for every protocol, over one connection. Each function returns the "ok" outcome, or the error in
// the form that the protocol's clients recognize.
type client struct {
	// write stores a key, or sends a message if the protocol has no keys.
	write func(key, value string) string
	read  func(key string) string
	// The wait function makes a call that blocks for at least the longWait duration.
	wait func() string
	// swap overwrites a key or receives a message. Both operations change data, and return the value that the write function stored.
	swap func(key string) string
	// hold acquires a lease, a lock or a message.
	hold func() held
}

// The held type is a handle for renewing or releasing an acquired lease, lock or message.
type held struct{ renew, release func() string }

const (
	ok = "ok"
	// empty is the outcome of a successful receive that returns no messages.
	empty     = "empty"
	queue     = "jobs"
	leaderKey = "election/leader"
	longWait  = 20 * time.Second
)

var uncompressed = connect.WithAcceptCompression("gzip", nil, nil)

func reasonName(info *flotillav1.ErrorInfo) string {
	return strings.TrimPrefix(info.GetReason().String(), "REASON_")
}

func reasonOf(_ any, err error) string {
	if err == nil {
		return ok
	}
	if e, isConnect := errors.AsType[*connect.Error](err); isConnect && len(e.Details()) > 0 {
		var info flotillav1.ErrorInfo
		if proto.Unmarshal(e.Details()[0].Bytes(), &info) == nil {
			return reasonName(&info)
		}
	}
	return err.Error()
}

func unaryClient(f *fixture, http2 bool, protocol connect.ClientOption) client {
	ctx, conn := f.t.Context(), f.httpClient(http2)
	kv := flotillav1connect.NewKVServiceClient(conn, "http://"+f.api, protocol, uncompressed)
	queues := flotillav1connect.NewQueueServiceClient(conn, "http://"+f.api, protocol)
	leases := flotillav1connect.NewLeaseServiceClient(conn, "http://"+f.api, protocol)
	return client{
		hold: func() held {
			id := f.grantLease()
			return held{
				renew:   func() string { return reasonOf(leases.KeepAlive(ctx, &flotillav1.KeepAliveRequest{Ids: []int64{id}})) },
				release: func() string { return reasonOf(leases.RevokeLease(ctx, &flotillav1.RevokeLeaseRequest{Id: id})) },
			}
		},
		write: func(key, value string) string {
			return reasonOf(kv.Put(ctx, &flotillav1.PutRequest{Key: []byte(key), Value: []byte(value)}))
		},
		read: func(key string) string { return reasonOf(kv.Get(ctx, &flotillav1.GetRequest{Key: []byte(key)})) },
		wait: func() string {
			return reasonOf(queues.ReceiveMessages(ctx, &flotillav1.ReceiveMessagesRequest{Queue: queue, Wait: durationpb.New(longWait)}))
		},
		swap: func(key string) string {
			return reasonOf(kv.Put(ctx, &flotillav1.PutRequest{Key: []byte(key), PrevKv: true}))
		},
	}
}

func pipelineClient(f *fixture) client {
	kv := flotillav1connect.NewKVServiceClient(f.httpClient(true), "http://"+f.api, connect.WithGRPC(), uncompressed)
	run := func(operations ...*flotillav1.Operation) string {
		stream, err := kv.Pipeline(f.t.Context())
		if err != nil {
			return reasonOf(nil, err)
		}
		defer func() {
			_ = stream.CloseRequest()
			_, _ = stream.Receive() // waits for the server to end the stream
			_ = stream.CloseResponse()
		}()
		_ = stream.Send(&flotillav1.PipelineRequest{Operations: operations}) // Receive returns the error
		response, err := stream.Receive()
		if err == nil && response.GetResults()[0].GetError() != nil {
			return reasonName(response.GetResults()[0].GetError().GetInfo())
		}
		return reasonOf(nil, err)
	}
	put := func(put *flotillav1.PutRequest) string {
		return run(&flotillav1.Operation{Operation: &flotillav1.Operation_Put{Put: put}})
	}
	call := func(request proto.Message) func() string {
		packed, err := anypb.New(request)
		require.NoError(f.t, err)
		return func() string { return run(&flotillav1.Operation{Operation: &flotillav1.Operation_Call{Call: packed}}) }
	}
	return client{
		hold: func() held {
			receipts := []string{f.receiveMessage()}
			return held{
				renew:   call(&flotillav1.ExtendMessagesRequest{Queue: queue, Receipts: receipts, Visibility: durationpb.New(time.Hour)}),
				release: call(&flotillav1.AckMessagesRequest{Queue: queue, Receipts: receipts}),
			}
		},
		write: func(key, value string) string {
			return put(&flotillav1.PutRequest{Key: []byte(key), Value: []byte(value)})
		},
		read: func(key string) string {
			return run(&flotillav1.Operation{Operation: &flotillav1.Operation_Get{Get: &flotillav1.GetRequest{Key: []byte(key)}}})
		},
		wait: func() string { return run() }, // pipelined operations never block, so wait on an idle stream
		swap: func(key string) string { return put(&flotillav1.PutRequest{Key: []byte(key), PrevKv: true}) },
	}
}

// fetch returns the body of the response, or the text of a network error.
func fetch(conn *http.Client, method, url, body string, prepare func(*http.Request) error) (_ []byte, succeeded bool) {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err == nil && prepare != nil {
		err = prepare(request)
	}
	if err != nil {
		return []byte(err.Error()), false
	}
	response, err := conn.Do(request)
	if err != nil {
		return []byte(err.Error()), false
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return text, err == nil && response.StatusCode < http.StatusMultipleChoices
}

// The field function returns one field of a JSON object, or the whole text if there is no such field.
func field(text []byte, name string) string {
	var object map[string]any
	_ = json.Unmarshal(text, &object)
	value, _ := object[name].(string)
	return cmp.Or(value, string(text))
}

func restClient(f *fixture) client {
	conn := f.httpClient(false)
	call := func(method, path, body string) string {
		text, succeeded := fetch(conn, method, "http://"+f.api+"/v1/"+path, body, nil)
		var e flotillav1.Error
		switch {
		case succeeded:
			return ok
		case protojson.Unmarshal(text, &e) != nil:
			return string(text)
		}
		return reasonName(e.GetInfo())
	}
	return client{
		hold: func() held {
			text, _ := fetch(conn, http.MethodPost, "http://"+f.api+"/v1/locks/held?ttl=1h", "", nil)
			path := "locks/" + strings.Replace(field(text, "fence"), ":", "/", 1)
			return held{
				renew:   func() string { return call(http.MethodPost, path+"/renew", "") },
				release: func() string { return call(http.MethodDelete, path, "") },
			}
		},
		write: func(key, value string) string { return call(http.MethodPut, "kv/"+key, value) },
		read:  func(key string) string { return call(http.MethodGet, "kv/"+key, "") },
		wait:  func() string { return call(http.MethodPost, "queues/"+queue+"/receive?wait="+longWait.String(), "") },
		swap: func(string) string { // an HTTP put cannot return the previous value, so receive a large message instead
			require.Equal(f.t, ok, call(http.MethodPost, "queues/"+queue+"/messages", large))
			return call(http.MethodPost, "queues/"+queue+"/receive", "")
		},
	}
}

func etcdClient(f *fixture, call func(method, path string, request proto.Message) string) client {
	put := func(r *pb.PutRequest) string { return call(pb.KV_Put_FullMethodName, "kv/put", r) }
	return client{
		hold: func() held {
			id := f.grantLease()
			return held{
				renew: func() string {
					return call(pb.Lease_LeaseKeepAlive_FullMethodName, "lease/keepalive", &pb.LeaseKeepAliveRequest{ID: id})
				},
				release: func() string {
					return call(pb.Lease_LeaseRevoke_FullMethodName, "lease/revoke", &pb.LeaseRevokeRequest{ID: id})
				},
			}
		},
		write: func(key, value string) string { return put(&pb.PutRequest{Key: []byte(key), Value: []byte(value)}) },
		read: func(key string) string {
			return call(pb.KV_Range_FullMethodName, "kv/range", &pb.RangeRequest{Key: []byte(key)})
		},
		wait: func() string {
			leader := []byte(leaderKey)
			if _, err := route.Do[proto.Message](f.direct(), f.exec, &flotillav1.PutRequest{Key: leader}); err != nil {
				return err.Error()
			}
			outcome := call("/v3electionpb.Election/Campaign", "election/campaign", &v3electionpb.CampaignRequest{Name: []byte("election")})
			if _, err := route.Do[proto.Message](f.direct(), f.exec, &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: leader}}); err != nil {
				return err.Error()
			}
			return outcome
		},
		swap: func(key string) string { return put(&pb.PutRequest{Key: []byte(key), PrevKv: true}) },
	}
}

func etcdGRPCClient(f *fixture) client {
	conn, err := grpc.NewClient("passthrough:///"+f.etcd, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return f.dial(ctx, "tcp", address) }))
	require.NoError(f.t, err)
	f.t.Cleanup(func() { _ = conn.Close() })
	return etcdClient(f, func(method, _ string, request proto.Message) string {
		if err := conn.Invoke(metadata.AppendToOutgoingContext(f.t.Context(), "token", f.key, intercept.ForwardedFor, f.forwardedFor), method, request, new(emptypb.Empty)); err != nil {
			return status.Convert(err).Message()
		}
		return ok
	})
}

func etcdJSONClient(f *fixture) client {
	conn := f.httpClient(false)
	return etcdClient(f, func(_, path string, request proto.Message) string {
		if text, succeeded := fetch(conn, http.MethodPost, "http://"+f.etcd+"/v3/"+path, protojson.Format(request), nil); !succeeded {
			return field(text, "message")
		}
		return ok
	})
}

func sqsClient(f *fixture) client {
	conn := f.httpClient(false)
	var last []byte // the last response to a receive
	call := func(action, parameters string) string {
		body := fmt.Sprintf(`{"QueueUrl": "/%s", %s}`, queue, parameters)
		text, succeeded := fetch(conn, http.MethodPost, "http://"+f.sqs+"/", body, func(r *http.Request) error {
			r.Header.Set("Content-Type", "application/x-amz-json-1.0")
			r.Header.Set("X-Amz-Target", "AmazonSQS."+action)
			key := aws.Credentials{AccessKeyID: auth.AccessKeyID(f.keyID), SecretAccessKey: f.awsSecret}
			return v4.NewSigner().SignHTTP(f.t.Context(), key, r, fmt.Sprintf("%x", sha256.Sum256([]byte(body))), "sqs", sqs.RegionDefault, time.Now())
		})
		switch {
		case !succeeded:
			return strings.TrimPrefix(field(text, "__type"), "com.amazonaws.sqs#")
		case action == "ReceiveMessage" && !bytes.Contains(text, []byte("Body")):
			return empty
		case action == "ReceiveMessage":
			last = text
		}
		return ok
	}
	call("CreateQueue", fmt.Sprintf(`"QueueName": %q`, queue)) // if this fails, later calls do too
	receive := func(string) string { return call("ReceiveMessage", `"WaitTimeSeconds": 0`) }
	return client{
		hold: func() held {
			require.Equal(f.t, ok, call("SendMessage", `"MessageBody": "v"`))
			require.Equal(f.t, ok, call("ReceiveMessage", `"VisibilityTimeout": 3600`))
			receipt := string(regexp.MustCompile(`"ReceiptHandle": ?"[^"]+"`).Find(last))
			return held{
				renew:   func() string { return call("ChangeMessageVisibility", receipt+`, "VisibilityTimeout": 3600`) },
				release: func() string { return call("DeleteMessage", receipt) },
			}
		},
		write: func(_, value string) string { return call("SendMessage", fmt.Sprintf(`"MessageBody": %q`, value)) },
		read:  receive, swap: receive,
		wait: func() string { return call("ReceiveMessage", fmt.Sprintf(`"WaitTimeSeconds": %v`, longWait.Seconds())) },
	}
}
