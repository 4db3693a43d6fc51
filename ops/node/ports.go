package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/tls/tlsfiles"
)

// A port is a row of the listener table at run time.
type port struct {
	listener
	tlsConfigs
	socket net.Listener // nil if the port is off
	// address is the host:port that others connect to.
	address    string
	extras     []extraSocket
	handshakes *handshakeLog
	// loadBalancers is nil unless the port uses the PROXY protocol.
	loadBalancers *intercept.Proxies
}

// An extraSocket listens on one of listener.extraAddresses.
type extraSocket struct {
	key    string
	socket net.Listener
}

// endpoint returns the URL of a client port, the address of an internal port, or "" if the port is off.
func (p *port) endpoint() string {
	switch {
	case p.internal || p.socket == nil:
		return p.address
	case p.tls != nil:
		return "https://" + p.address
	default:
		return "http://" + p.address
	}
}

// ports owns the node's listening sockets.
type ports struct {
	*localNode
	certs *certificates

	byName  map[string]*port
	open    []*port // in table order
	sockets []net.Listener
}

// listen opens all enabled ports.
func (ps *ports) listen(ctx context.Context) (func() error, error) {
	ps.byName = make(map[string]*port)
	for _, l := range ps.cfg.listeners() {
		p := &port{listener: l, tlsConfigs: ps.certs.get(l.cert), handshakes: &handshakeLog{log: ps.log.With("port", l.name), now: time.Now}}
		p.loadBalancers = ps.cfg.loadBalancers(l)
		ps.byName[l.name] = p
		if !ps.cfg.enabled(l) || l.hostsOnly && !ps.cfg.hosts() {
			continue
		}
		if err := ps.openPort(ctx, p); err != nil {
			return nil, errors.Join(err, ps.close())
		}
		ps.open = append(ps.open, p)
	}
	return ps.close, nil
}

// get returns a port by name. Before listen, all ports are off.
func (ps *ports) get(name string) *port { return cmp.Or(ps.byName[name], &port{}) }

func (ps *ports) openPort(ctx context.Context, p *port) (err error) {
	if p.socket, err = ps.bind(ctx, p.listenFlag(), ps.cfg.setting(p.listenFlag())); err != nil {
		return err
	}
	for _, extra := range p.extraAddresses {
		key, address, _ := strings.Cut(extra, "=")
		socket, err := ps.bind(ctx, p.extraFlag, address)
		if err != nil {
			return err
		}
		p.extras = append(p.extras, extraSocket{key, p.withProxyProtocol(ctx, socket)})
	}
	if !p.advertised {
		p.address = p.socket.Addr().String()
		return nil
	}
	if p.address, err = advertised(ps.cfg.setting(p.advertiseFlag()), p.socket.Addr(), os.Hostname); err != nil {
		return fmt.Errorf("get the host name: set --%s instead: %w", p.advertiseFlag(), err)
	}
	return p.checkHost(p.identity)
}

// checkHost returns an error unless a certificate matches the port's advertised address, or only local clients can use that.
func (p *port) checkHost(identity *tlsfiles.Identity) error {
	if host, _, _ := net.SplitHostPort(p.address); p.advertised && identity != nil && (p.internal || !isLoopback(host)) {
		return identity.CheckHost(tlsfiles.Setting{Flag: "--" + p.advertiseFlag(), Value: host})
	}
	return nil
}

func (ps *ports) bind(ctx context.Context, flag, address string) (net.Listener, error) {
	socket, err := ps.cfg.System.Listen(ctx, address)
	if err != nil && ps.cfg.setting(flag+optionalSuffix) != "" {
		host, _, _ := net.SplitHostPort(address) // it has been validated
		socket, err = ps.cfg.System.Listen(ctx, net.JoinHostPort(host, "0"))
	}
	if err != nil { // if this node is already running, report that instead
		return nil, cmp.Or(datadir.CheckFree(ps.cfg.DataDir), fmt.Errorf("--%s: %w: %s", flag, err, listenAdvice(err)))
	}
	ps.sockets = append(ps.sockets, socket)
	return socket, nil
}

func (ps *ports) close() error {
	for _, socket := range ps.sockets {
		_ = socket.Close() // its server has closed it, unless it never started
	}
	return nil
}

// sourceIP returns the listen IP, or nil for a wildcard. Outgoing connections use it, so that firewalls see one
// address per node.
func sourceIP(listen string) net.IP {
	host, _, err := net.SplitHostPort(listen)
	ip := net.ParseIP(host)
	if err != nil || ip == nil || ip.IsUnspecified() {
		return nil
	}
	return ip
}

// advertised returns the configured address, with the listener's port in place of port 0. The default is the
// listener's address, with the host name in place of a wildcard.
func advertised(set string, listener net.Addr, hostname func() (string, error)) (string, error) {
	host, port, err := net.SplitHostPort(listener.String())
	if err != nil {
		return "", err
	}
	if set != "" {
		setHost, setPort, err := net.SplitHostPort(set)
		if err != nil {
			return "", err
		}
		if setPort != "0" {
			port = setPort
		}
		return net.JoinHostPort(setHost, port), nil
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		if host, err = hostname(); err != nil {
			return "", err
		}
	}
	return net.JoinHostPort(host, port), nil
}

const lookupTimeout = 5 * time.Second

// checkNames warns about internal and Join addresses that do not resolve, which would cause confusing failures
// later. It never delays or fails the start, because a container's name may resolve only once it is running.
func (ps *ports) checkNames(ctx context.Context) (func() error, error) {
	type use struct{ flag, address, advice string }
	const own = "other nodes may not find this one: use a name or an address that they can reach, or add this name to DNS"
	var uses []use
	for _, p := range ps.open {
		if p.internal {
			uses = append(uses, use{"--advertise-" + p.name, p.address, own})
		}
	}
	for _, address := range ps.cfg.Join {
		uses = append(uses, use{"--join", address, "correct it, or add it to DNS; the node will retry"})
	}
	return ps.life.background(ctx, func(ctx context.Context) error {
		var lookups sync.WaitGroup
		for _, u := range uses {
			lookups.Go(func() {
				host, _, err := net.SplitHostPort(u.address)
				if err != nil || host == "" {
					return
				}
				bounded, cancel := context.WithTimeout(ctx, lookupTimeout)
				defer cancel()
				if _, err := net.DefaultResolver.LookupHost(bounded, host); err != nil && ctx.Err() == nil {
					ps.log.Warn("cannot resolve a host name", "flag", u.flag, "name", host, "advice", u.advice, "err", err)
				}
			})
		}
		lookups.Wait()
		return nil
	}), nil
}

// listenAdvice suggests a fix for a failure to listen.
func listenAdvice(err error) string {
	if _, unknown := errors.AsType[*net.DNSError](err); unknown {
		return "use a name or an address of this machine, or :PORT for all its addresses"
	}
	return "choose another address, or stop the process that is using it"
}
