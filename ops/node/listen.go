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

	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/ops/tlsfiles"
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
		p.extras = append(p.extras, extraSocket{key, socket})
	}
	if !p.advertised {
		p.address = p.socket.Addr().String()
		return nil
	}
	if p.address, err = advertised(ps.cfg.setting(p.advertiseFlag()), p.socket.Addr(), os.Hostname); err != nil {
		return fmt.Errorf("find the name of this host, which --%s would give: %w", p.advertiseFlag(), err)
	}
	// The certificate must match the address, unless only local clients can use it.
	if host, _, _ := net.SplitHostPort(p.address); p.identity != nil && (p.internal || !isLoopback(host)) {
		return p.identity.CheckHost(tlsfiles.Setting{Flag: "--" + p.advertiseFlag(), Value: host})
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
		return nil, cmp.Or(datadir.CheckFree(ps.cfg.DataDir), fmt.Errorf("--%s: %w: %s", flag, err, adviceOfListening(err)))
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

// source is the local address that connections to others leave from: where the
// node listens, if that is one address, so that firewalls see one for each node.
func source(listen string) net.IP {
	host, _, err := net.SplitHostPort(listen)
	ip := net.ParseIP(host)
	if err != nil || ip == nil || ip.IsUnspecified() {
		return nil
	}
	return ip
}

// advertised is the address under which others reach a listener: the one that
// is set, with the listener's port in place of port 0, or else the listener's.
// One that listens on every address of this host is reached by the host's name.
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

// lookUpMax is how long a name may take to be resolved.
const lookUpMax = 5 * time.Second

// checkNames warns of names that this node is to call, or to be called by, and that have no address. The start goes on beside
// it, and also afterwards: in a container a name may come only once its node runs.
func (ps *ports) checkNames(ctx context.Context) (func() error, error) {
	type use struct{ flag, address, advice string }
	const own = "other nodes may not find this one: give it a name or an address that they reach, or add this one to DNS"
	var uses []use
	for _, p := range ps.open {
		if p.internal {
			uses = append(uses, use{"--advertise-" + p.name, p.address, own})
		}
	}
	for _, address := range ps.cfg.Join {
		uses = append(uses, use{"--join", address, "correct it, or add it to DNS; it is tried again"})
	}
	return ps.life.background(ctx, func(ctx context.Context) error {
		var looking sync.WaitGroup
		for _, u := range uses {
			looking.Go(func() {
				host, _, err := net.SplitHostPort(u.address)
				if err != nil || host == "" {
					return
				}
				bounded, cancel := context.WithTimeout(ctx, lookUpMax)
				defer cancel()
				if _, err := net.DefaultResolver.LookupHost(bounded, host); err != nil && ctx.Err() == nil {
					ps.log.Warn("a name resolves to no address", "flag", u.flag, "name", host, "advice", u.advice, "err", err)
				}
			})
		}
		looking.Wait()
		return nil
	}), nil
}

// adviceOfListening says what to do about a port that cannot be had.
func adviceOfListening(err error) string {
	if _, unknown := errors.AsType[*net.DNSError](err); unknown {
		return "write a name or an address that this machine has, or only :PORT for all of them"
	}
	return "choose another address, or end the process that has it"
}
