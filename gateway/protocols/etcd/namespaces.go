package etcd

import (
	"context"
	"net"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/flotillakv/flotilla/tenancy"
)

// Namespaces selects a namespace by the address that a client connects to. Each address looks like a separate etcd cluster that
// accepts the same credential. The credential's permissions still apply.
type Namespaces struct {
	// ServerNames maps lowercase TLS server names to namespaces.
	ServerNames map[string]string
	// Ports are additional listeners, which are served and closed with the main listener. They take precedence over server names.
	Ports []Port
}

// A Port is a listener that is dedicated to one namespace.
type Port struct {
	net.Listener
	Namespace string
}

// Accept implements net.Listener.
func (p Port) Accept() (net.Conn, error) {
	c, err := p.Listener.Accept()
	if err != nil {
		return nil, err //nolint:wrapcheck // grpc asks it whether it is temporary
	}
	return &portConn{Conn: c, local: portAddr{Addr: c.LocalAddr(), namespace: p.Namespace}}, nil
}

// portConn carries its port's namespace in its local address, which both gRPC and HTTP pass on to handlers.
type portConn struct {
	net.Conn
	local portAddr
}

type portAddr struct {
	net.Addr
	namespace string
}

// LocalAddr implements net.Conn.
func (c *portConn) LocalAddr() net.Addr { return c.local }

// all lists the namespaces that a new user gets.
func (n Namespaces) all() []string {
	list := []string{tenancy.DefaultNamespace}
	for _, namespace := range n.ServerNames {
		list = append(list, namespace)
	}
	for _, p := range n.Ports {
		list = append(list, p.Namespace)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// chosen returns the namespace that a call's connection selects, or "" if it selects none.
func (n Namespaces) chosen(ctx context.Context) string {
	if len(n.Ports)+len(n.ServerNames) == 0 {
		return ""
	}
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	if port, ok := p.LocalAddr.(portAddr); ok {
		return port.namespace
	}
	info, _ := p.AuthInfo.(credentials.TLSInfo)
	return n.ServerNames[strings.ToLower(info.State.ServerName)]
}

// of returns a call's namespace, given the namespace in its credential. For "prod", the address for "events" selects
// "prod-events", which keeps a tenant's control planes separate.
func (n Namespaces) of(ctx context.Context, named string) string {
	switch chosen := n.chosen(ctx); {
	case chosen == "":
		return named
	case named == tenancy.DefaultNamespace:
		return chosen
	default:
		return named + "-" + chosen
	}
}

// askedURL returns the URL that the client used to connect.
func (s *Server) askedURL(ctx context.Context) string {
	scheme, host := "http://", ""
	if s.cfg.TLS != nil {
		scheme = "https://"
	}
	if request, ok := ctx.Value(requestKey{}).(*http.Request); ok {
		host = request.Host
	} else if values := metadata.ValueFromIncomingContext(ctx, ":authority"); len(values) > 0 {
		host = values[0]
	}
	if p, ok := peer.FromContext(ctx); ok && p.LocalAddr != nil {
		if _, _, err := net.SplitHostPort(host); err != nil { // a client that sets the server name sends no port
			_, port, _ := net.SplitHostPort(p.LocalAddr.String())
			host = net.JoinHostPort(strings.Trim(host, "[]"), port)
		}
	}
	return scheme + host
}
