package access

import (
	"context"
	"io"
	"net/http"
)

// Handler logs the requests that come to a handler. RemoteAddr is taken for the caller's
// address.
func (l *Log) Handler(next http.Handler) http.Handler {
	if l == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := l.begin(r.RemoteAddr)
		r = r.WithContext(context.WithValue(r.Context(), callKey{}, c))
		if r.Body != nil && r.Body != http.NoBody {
			r.Body = &body{r.Body, c}
		}
		answer := &answer{ResponseWriter: w, call: c}
		defer func() {
			if answer.status == 0 {
				answer.status = http.StatusOK // the server sends this if the handler sets no status
			}
			c.set(func(line *Line) { line.HTTPStatus = answer.status })
			c.write(false)
		}()
		next.ServeHTTP(answer, r)
	})
}

// body counts what is read of a request.
type body struct {
	io.ReadCloser
	call *Call
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.call.moved(&b.call.in, n)
	return n, err //nolint:wrapcheck // readers ask whether it is io.EOF
}

// answer counts what is written.
type answer struct {
	http.ResponseWriter
	call   *Call
	status int
}

// WriteHeader implements http.ResponseWriter.
func (a *answer) WriteHeader(status int) {
	if a.status == 0 && status >= http.StatusOK { // the others are no answer yet
		a.status = status
	}
	a.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (a *answer) Write(p []byte) (int, error) {
	n, err := a.ResponseWriter.Write(p)
	a.call.moved(&a.call.out, n)
	return n, err //nolint:wrapcheck // it is the server's
}

// Flush implements http.Flusher, which streams need.
func (a *answer) Flush() { _ = http.NewResponseController(a.ResponseWriter).Flush() }

// Unwrap is for http.ResponseController.
func (a *answer) Unwrap() http.ResponseWriter { return a.ResponseWriter }
