package node

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"net/http"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/admin"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// ownOperator is an operator that the node is itself. Its credential never leaves the process, and no port knows it.
type ownOperator catalog.Operator

// Operator implements intercept.Operators.
func (o *ownOperator) Operator(_ context.Context, name string) (*catalog.Operator, error) {
	if name != o.Name {
		return nil, tenancy.ErrUnauthenticated
	}
	return (*catalog.Operator)(o), nil
}

// asOperator makes a client of the node's own AdminService, whose acts stand in the audit log under a name.
func asOperator(cfg admin.Config, name string) (adminv1connect.AdminServiceClient, error) {
	key, secret, err := auth.GenerateOperatorKey(name, rand.Reader)
	if err != nil {
		return nil, err
	}
	hash := key.Hash()
	cfg.Operators = &ownOperator{Name: name, SecretHash: hash[:], Role: catalog.RoleOwner}
	_, handler := admin.Handler(cfg)
	bearer := connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
			req.Header().Set("Authorization", "Bearer "+secret)
			return next(ctx, req)
		}
	})
	return adminv1connect.NewAdminServiceClient(&http.Client{Transport: inside{handler}}, "http://"+name+".inside",
		connect.WithInterceptors(bearer), connect.WithAcceptCompression("gzip", nil, nil)), nil
}

// inside carries requests to a handler of the same process.
type inside struct{ handler http.Handler }

// RoundTrip implements http.RoundTripper.
func (i inside) RoundTrip(req *http.Request) (*http.Response, error) {
	served := req.Clone(req.Context())
	served.RemoteAddr = "127.0.0.1:0"
	w := &answer{header: make(http.Header), status: http.StatusOK}
	i.handler.ServeHTTP(w, served)
	return &http.Response{
		StatusCode: w.status, Header: w.header, Body: io.NopCloser(&w.body), ContentLength: int64(w.body.Len()),
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Request: req,
	}, nil
}

// answer is what a handler answers, in memory.
type answer struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (a *answer) Header() http.Header { return a.header }

func (a *answer) WriteHeader(status int) { a.status = status }

func (a *answer) Write(data []byte) (int, error) { return a.body.Write(data) }
