package node

import (
	"context"

	"github.com/flotillakv/flotilla/gateway/sqs"
)

func (n *Node) serveSQS(ctx context.Context) (func() error, error) {
	if n.ports.sqs == nil {
		return nothing, nil
	}
	handshakes := n.handshakeLog("sqs")
	server := sqs.New(sqs.Config{
		Region: n.cfg.SQSRegion, ClusterID: n.dir.Identity().ClusterID, TLS: n.tls.api, Proxies: n.proxies, Access: n.access, Unread: n.unread, Tracing: n.tracing,
		ErrorLog: handshakes.errorLog(), ConnState: handshakes.connState(),
	}, n.exec, n.catalog, n.authenticator, n.requests, n.cfg.Log)
	return n.servePort(ctx, n.ports.sqs, server.Serve, answeredBy, server.Stop), nil
}

// SQSURL is the endpoint of SQS's protocol, "" if it is not served.
func (n *Node) SQSURL() string {
	if n.ports.sqs == nil {
		return ""
	}
	return urlOf(n.tls.api != nil, n.ports.sqs.Addr().String())
}
