package hostile

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	v1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/process"
)

// namespacesMax is the most namespaces that a test creates, whatever the plan allows.
const namespacesMax = 1000

// A tenant is the hostile tenant. It sends requests without an SDK, which would back off and limit its concurrency.
type tenant struct {
	url, key string
	limits   tenancy.Limits
	// namespaces leaves a place in the plan for the default namespace, and another for the script that creates and deletes one.
	namespaces []string
	// pushURL belongs to a server that never responds.
	pushURL string

	mu       sync.Mutex
	accepted map[protoreflect.FullName]int
	rejected map[string]int
}

func newTenant(t *testing.T, cluster *process.Cluster, plan string) *tenant {
	t.Helper()
	limits, err := tenancy.PlanLimits(plan)
	require.NoError(t, err)
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		select {
		case <-r.Context().Done():
		case <-t.Context().Done():
		}
	}))
	t.Cleanup(silent.Close)
	h := &tenant{
		url: cluster.Info.APIURL, key: createTenant(t, cluster, "hostile", plan), limits: limits, pushURL: silent.URL,
		accepted: map[protoreflect.FullName]int{}, rejected: map[string]int{},
	}
	for i := range min(limits.NamespacesMax, namespacesMax) - 2 {
		h.namespaces = append(h.namespaces, fmt.Sprint("n", i))
	}
	connection := newConnection(0)
	defer connection.CloseIdleConnections()
	for names := range slices.Chunk(h.namespaces, 100) {
		_, err := h.call(t.Context(), connection, &v1.CreateNamespacesRequest{Names: names}, true)
		require.NoError(t, err)
	}
	clear(h.accepted)
	return h
}

// newConnection returns a client that has its own HTTP/2 connection. With a small window, unread responses soon block the server.
func newConnection(windowBytes int) *http.Client {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Client{Transport: &http.Transport{
		Protocols: protocols, MaxConnsPerHost: 1, DisableCompression: true, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: windowBytes},
	}}
}

// methods returns the unary RPCs of the public API by the names of their requests.
var methods = sync.OnceValue(func() map[protoreflect.FullName]protoreflect.MethodDescriptor {
	all := map[protoreflect.FullName]protoreflect.MethodDescriptor{}
	protoregistry.GlobalFiles.RangeFilesByPackage("flotilla.v1", func(file protoreflect.FileDescriptor) bool {
		for s := range file.Services().Len() {
			list := file.Services().Get(s).Methods()
			for m := range list.Len() {
				if method := list.Get(m); !method.IsStreamingClient() && !method.IsStreamingServer() {
					all[method.Input().FullName()] = method
				}
			}
		}
		return true
	})
	return all
})

// call sends a request with the Connect protocol. Unless read is set, it returns no response, and leaves it unread until ctx ends.
func (h *tenant) call(ctx context.Context, connection *http.Client, request proto.Message, read bool) (proto.Message, error) {
	method := methods()[proto.MessageName(request)]
	body, err := proto.Marshal(request)
	if err != nil {
		return nil, err
	}
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("%s/%s/%s", h.url, method.Parent().FullName(), method.Name()), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	post.Header = http.Header{"Authorization": {"Bearer " + h.key}, "Content-Type": {"application/proto"}}
	response, err := connection.Do(post)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		var failure struct{ Code, Message string }
		_ = json.NewDecoder(response.Body).Decode(&failure)
		h.mu.Lock()
		defer h.mu.Unlock()
		h.rejected[failure.Code]++
		return nil, fmt.Errorf("%s: %s", failure.Code, failure.Message)
	}
	h.mu.Lock()
	h.accepted[method.Input().FullName()]++
	h.mu.Unlock()
	if !read {
		return nil, nil
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err != nil {
		return nil, err
	}
	output, err := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	if err != nil {
		return nil, err
	}
	message := output.New().Interface()
	return message, proto.Unmarshal(body, message)
}

func (h *tenant) summary() string {
	total := 0
	for _, n := range h.accepted {
		total += n
	}
	return fmt.Sprintf("%d accepted of %d kinds, rejected %v", total, len(h.accepted), h.rejected)
}
