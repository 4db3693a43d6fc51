package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/ops/node/proxyprotocol"
)

func (c Config) checkProxyProtocol() error {
	if _, err := intercept.ParseProxies(c.ProxyProtocolFrom); err != nil {
		return fmt.Errorf("--proxy-protocol-from: %w", err)
	}
	var names []string
	for _, l := range c.listeners() {
		if !l.internal {
			names = append(names, l.name)
		}
	}
	for _, name := range c.ProxyProtocolPorts {
		if !slices.Contains(names, name) {
			return fmt.Errorf("--proxy-protocol-ports: invalid port %q: expected one of %s", name, strings.Join(names, ", "))
		}
	}
	if len(c.ProxyProtocolPorts) > 0 && len(c.ProxyProtocolFrom) == 0 {
		return errors.New("--proxy-protocol-ports requires --proxy-protocol-from, the addresses of the load balancers")
	}
	return nil
}

// loadBalancers returns the hosts that must use the PROXY protocol on a port, or nil. The ops port is excluded by
// default, because probes and Prometheus usually connect to it directly.
func (c Config) loadBalancers(l listener) *intercept.Proxies {
	selected := slices.Contains(c.ProxyProtocolPorts, l.name)
	if len(c.ProxyProtocolPorts) == 0 {
		selected = !l.internal && l.name != opsListener
	}
	if !selected || len(c.ProxyProtocolFrom) == 0 {
		return nil
	}
	proxies, _ := intercept.ParseProxies(c.ProxyProtocolFrom) // it has been validated
	return &proxies
}

// withProxyProtocol prepares one of the port's sockets for a server, which must close it.
func (p *port) withProxyProtocol(ctx context.Context, socket net.Listener) net.Listener {
	if p.loadBalancers == nil {
		return socket
	}
	warnings := &handshakeLog{log: p.handshakes.log, now: time.Now} // separate, so that failed TLS handshakes cannot suppress them
	return proxyprotocol.NewListener(ctx, socket, proxyprotocol.Config{IsProxy: p.loadBalancers.Trusts, OnError: func(proxy net.Addr, err error) {
		if suppressed, due := warnings.due(); due {
			warnings.log.Warn("rejected a connection without a valid PROXY protocol header", "address", proxy.String(), "err", err, "suppressed", suppressed,
				"advice", "enable the PROXY protocol on the load balancer, or remove this address from --proxy-protocol-from")
		}
	}})
}
