package clouds

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/aws/smithy-go"
	"google.golang.org/api/googleapi"

	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// errorMapper wraps a bucket, and converts its errors to *buckets.Failure.
type errorMapper struct{ library buckets.Store }

func (m errorMapper) Write(ctx context.Context, name string, data []byte) error {
	return failureOf(m.library.Write(ctx, name, data))
}

func (m errorMapper) Read(ctx context.Context, name string, take func(bytes int)) ([]byte, error) {
	data, err := m.library.Read(ctx, name, take)
	return data, failureOf(err)
}

func (m errorMapper) Remove(ctx context.Context, name string) error {
	return failureOf(m.library.Remove(ctx, name))
}

func (m errorMapper) List(ctx context.Context, prefix string, folders bool, from []byte) (buckets.Page, error) {
	page, err := m.library.List(ctx, prefix, folders, from)
	return page, failureOf(err)
}

// failureOf extracts the store's response from a client library's error.
func failureOf(err error) error {
	if _, told := errors.AsType[*buckets.Failure](err); err == nil || told {
		return err
	}
	f := &buckets.Failure{Text: err.Error()}
	if status, ok := errors.AsType[interface {
		error
		HTTPStatusCode() int
	}](err); ok {
		f.Status = status.HTTPStatusCode()
	}
	if s3, ok := errors.AsType[smithy.APIError](err); ok {
		f.Code, f.Message = s3.ErrorCode(), s3.ErrorMessage()
	}
	if azure, ok := errors.AsType[*azcore.ResponseError](err); ok {
		f.Status, f.Code = azure.StatusCode, azure.ErrorCode
	}
	if google, ok := errors.AsType[*googleapi.Error](err); ok {
		f.Status, f.Message = google.Code, cmp.Or(google.Message, google.Body)
	}
	if f.Status < http.StatusMultipleChoices { // a truncated response
		f.Status = 0
	}
	if way, ok := errors.AsType[*net.OpError](err); ok {
		f.Network = way.Error()
	}
	_, network := errors.AsType[net.Error](err)
	f.Interrupted = network || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF)
	_, f.UnknownHost = errors.AsType[*net.DNSError](err)
	_, f.Unauthenticated = errors.AsType[*azidentity.AuthenticationFailedError](err)
	return f
}
