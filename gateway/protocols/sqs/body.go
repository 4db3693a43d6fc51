package sqs

import (
	"bytes"
	"errors"
	"net"
	"net/http"

	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// requestBytesMax is large enough for a maximum-size message in which every byte is written as a six-byte JSON escape.
	requestBytesMax = 6*messageBytesMax + 64<<10
	// UnverifiedBytesDefault limits the memory used by large bodies whose signatures have not been verified yet. A signature can be
	// verified only after the whole body has been read, and access key IDs are not secret, so anyone can make the server buffer a
	// body. One client address may use at most a quarter of the limit. The memory is not charged to the key's tenant, because
	// anyone could then exhaust that tenant's memory limit.
	UnverifiedBytesDefault = 256 << 20
	// Bodies up to smallBodyBytes do not count toward that limit, because a client can already make the server buffer as
	// much in request headers.
	smallBodyBytes = 64 << 10
)

// readSigned reads the body of the request, and checks the signature. It returns the body even if the signature is wrong.
func (c *call) readSigned(w http.ResponseWriter, signed signature, secret string) ([]byte, error) {
	r := c.request
	size := r.ContentLength
	if size > requestBytesMax {
		return nil, errRequestTooLarge
	}
	if size < 0 { // the length is unknown, so assume the maximum
		size = requestBytesMax
	}

	if size > smallBodyBytes {
		address, _, err := net.SplitHostPort(r.RemoteAddr)
		if err != nil {
			address = r.RemoteAddr // an address that a proxy has reported has no port, so use it unchanged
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
