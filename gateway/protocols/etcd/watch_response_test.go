package etcd

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/shards/watch"
)

// recordingStream keeps the last response.
type recordingStream struct {
	watchServerStream
	last *pb.WatchResponse
}

func (r *recordingStream) SendMsg(m any) error {
	if encoded, ok := m.(encodedMessage); ok {
		r.last = new(pb.WatchResponse)
		return proto.Unmarshal(bytes.Join(encoded, nil), r.last)
	}
	r.last, _ = m.(*pb.WatchResponse)
	return nil
}

func TestWatchResponseHeaderReportsARevisionThatIsSafeToResumeFrom(t *testing.T) {
	t.Parallel()
	s, c := newTestServer()
	stream := new(recordingStream)
	w := &watchStream{Server: s, grpc: stream, caller: c, sends: newSendMonitor(time.Minute)}
	events := []*watch.Event{{Revision: 5, Key: []byte("k")}}
	for name, tt := range map[string]struct {
		response watch.Answer
		want     int64
	}{
		"created":              {watch.Answer{Created: true, Revision: 4, Latest: 9}, 4},
		"created at the start": {watch.Answer{Created: true, Latest: 9}, 1},
		"events":               {watch.Answer{Events: events, Revision: 5, Latest: 9}, 5},
		"fragment":             {watch.Answer{Events: events, Fragment: true, Revision: 5, Latest: 9}, 4},
		"progress":             {watch.Answer{Revision: 7, Latest: 9}, 7},
	} {
		require.NoError(t, w.sendResponse(t.Context(), &tt.response))
		require.Equal(t, tt.want, stream.last.GetHeader().GetRevision(), name)
	}
}
