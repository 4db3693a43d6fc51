package sqs

import (
	"bytes"
	"errors"
	"net"
	"net/http"

	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// requestBytesMax holds the largest message if each of its bytes is escaped as six, which JSON allows.
	requestBytesMax = 6*messageBytesMax + 64<<10
	// A signature can be checked only when all of the body is there, and the id of a key is public. So large bodies of unknown callers
	// have a bound of their own, of which one address gets a quarter at most. It is not the tenant's: anybody could use that up.
	unverifiedBytesMax = 256 << 20
	// smallBodyBytes is the size up to which a body is not counted: the header can be as large.
	smallBodyBytes = 64 << 10
)

// readSigned reads the body of the request, and checks the signature.
func (c *call) readSigned(w http.ResponseWriter, signed signature, secret string) ([]byte, error) {
	r := c.request
	size := r.ContentLength
	if size > requestBytesMax {
		return nil, errRequestTooLarge
	}
	if size < 0 { // it is not known
		size = requestBytesMax
	}
	if size > smallBodyBytes {
		address, _, err := net.SplitHostPort(r.RemoteAddr)
		if err != nil {
			address = r.RemoteAddr // as a proxy has named it
		}
		hold := c.unverified.Hold(tenancy.TenantID(address))
		defer hold.Release()
		if hold.Resize(int(size)) != nil {
			return nil, throttled.with("Too many large requests are being sent at the same time. Try again.")
		}
	}
	body := bytes.NewBuffer(make([]byte, 0, max(r.ContentLength, 0)+bytes.MinRead))
	_, err := body.ReadFrom(http.MaxBytesReader(w, r.Body, requestBytesMax))
	if errors.As(err, new(*http.MaxBytesError)) {
		return nil, errRequestTooLarge
	}
	if err != nil {
		return nil, requestTimeout.with("The request could not be read to its end.")
	}
	return body.Bytes(), signed.verify(r, body.Bytes(), secret)
}
