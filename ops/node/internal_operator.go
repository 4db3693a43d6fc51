package node

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"net/http"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/services/admin"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// internalOperator is the node's own operator identity. Its credential stays in the process, and no port accepts it.
type internalOperator signin.Operator

// Operator implements intercept.Operators.
func (o *internalOperator) Operator(_ context.Context, name string) (*signin.Operator, error) {
	if name != o.Name {
		return nil, tenancy.ErrUnauthenticated
	}
	return (*signin.Operator)(o), nil
}

// operatorClient is a client of the services that the node itself uses.
type operatorClient struct {
	adminv1connect.AdminServiceClient
	adminv1connect.ClusterBackupServiceClient
	adminv1connect.MasterKeyServiceClient
}

// asOperator returns an in-process client, whose actions appear in the audit log under name.
func asOperator(cfg admin.Config, name string) (*operatorClient, error) {
	key, secret, err := auth.GenerateOperatorKey(name, rand.Reader)
	if err != nil {
		return nil, err
	}
	hash := key.Hash()
	cfg.Operators = &internalOperator{Name: name, SecretHash: hash[:], Role: signin.RoleOwner}
	_, handler := admin.Handler(cfg)
	bearer := connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
			req.Header().Set("Authorization", "Bearer "+secret)
			return next(ctx, req)
		}
	})
	client, url := &http.Client{Transport: inProcessTransport{handler}}, "http://"+name+".inside"
	options := connect.WithClientOptions(connect.WithInterceptors(bearer), connect.WithAcceptCompression("gzip", nil, nil))
	return &operatorClient{
		adminv1connect.NewAdminServiceClient(client, url, options), adminv1connect.NewClusterBackupServiceClient(client, url, options),
		adminv1connect.NewMasterKeyServiceClient(client, url, options),
	}, nil
}

// inProcessTransport sends requests directly to a handler.
type inProcessTransport struct{ handler http.Handler }

// RoundTrip implements http.RoundTripper.
func (i inProcessTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	served := req.Clone(req.Context())
	served.RemoteAddr = "127.0.0.1:0"
	w := &responseBuffer{header: make(http.Header), status: http.StatusOK}
	i.handler.ServeHTTP(w, served)
	return &http.Response{
		StatusCode: w.status, Header: w.header, Body: io.NopCloser(&w.body), ContentLength: int64(w.body.Len()),
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Request: req,
	}, nil
}

// responseBuffer is an in-memory http.ResponseWriter.
type responseBuffer struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (a *responseBuffer) Header() http.Header { return a.header }

func (a *responseBuffer) WriteHeader(status int) { a.status = status }

func (a *responseBuffer) Write(data []byte) (int, error) { return a.body.Write(data) }
