package connectapi

import (
	"io"
	"net/http"
	"time"

	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// duplexHeader is set by an HTTP/1.1 client that reads the response while it is still sending the request. Without it, a stream
// that a proxy has downgraded to HTTP/1.1 is rejected at once, so that its client can fall back to other calls.
const duplexHeader = "Flotilla-Full-Duplex"

// allowDuplex serves the streams of waits and watches over HTTP/1.1, so that a client without HTTP/2 needs only one connection
// for each kind.
func allowDuplex(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		shared := r.URL.Path == flotillav1connect.WaitServiceAwaitProcedure || r.URL.Path == flotillav1connect.WatchServiceWatchProcedure
		if shared && r.ProtoMajor == 1 && r.Header.Get(duplexHeader) == "true" {
			if control := http.NewResponseController(w); control.EnableFullDuplex() == nil {
				w.Header().Set("Connection", "close") // the stream can end in the middle of the request body
				w.Header().Set("X-Accel-Buffering", "no")
				r = r.Clone(r.Context())
				r.ProtoMajor, r.ProtoMinor = 2, 0 // Connect rejects bidirectional streams by this number alone
				r.Body = duplexBody{r.Body, control}
			}
		}
		next.ServeHTTP(w, r)
	})
}

// duplexBody is a request body whose Close interrupts a pending read, as in HTTP/2. The server's own Close would wait for
// the client to finish the request.
type duplexBody struct {
	io.Reader
	control *http.ResponseController
}

// Close implements io.Closer.
func (b duplexBody) Close() error { return b.control.SetReadDeadline(time.Now()) }
