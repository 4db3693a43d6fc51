package node

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/ops/tls/tlsfiles"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

func newEtcdServer(n *Node, p *port) (server, error) {
	cfg := n.local.cfg.Etcd
	cfg.TLS, cfg.Proxies, cfg.Origins = p.tls, n.middleware.proxies, n.local.cfg.Gateway.Origins
	cfg.ClusterID, cfg.NodeID = n.local.clusterID(), n.local.id()
	cfg.Members, cfg.TempDir, cfg.Unread, cfg.InFlight = n.etcdMembers, n.local.dir.Path(), n.middleware.unread, n.middleware.inFlight
	cfg.Tracing, cfg.Access = n.telemetry.tracing, n.telemetry.access
	cfg.Catalog, cfg.Operators = n.routing.catalog, etcdOperators(n.local.cfg.EtcdOperators)
	cfg.HandshakeFailed = p.handshakes.failed
	cfg.Ready = func() error { return cmp.Or(n.health.settled(), n.local.checkServing()) }
	var err error
	if cfg.Namespaces, err = etcdNamespaces(n.local.cfg.EtcdServerNames, p); err != nil {
		return nil, err
	}
	var replicas etcd.Node = noReplicas{}
	if n.storage.host != nil {
		replicas = n.storage.host
	}
	return etcd.New(cfg, n.routing.exec, replicas, n.middleware.authenticator, n.local.metrics, n.local.log), nil
}

// etcdNamespacesMax limits the namespaces that addresses can select, because each new etcd user gets all of them.
const etcdNamespacesMax = 16

// etcdOperators reads Config.EtcdOperators.
func etcdOperators(settings []string) etcd.Operators {
	operators := etcd.Operators{Certificates: make(map[string]string)}
	for _, name := range settings {
		if certificate, operator, ok := strings.CutLast(name, "="); ok {
			operators.Certificates[certificate], name = operator, operator
		}
		operators.Names = append(operators.Names, name)
	}
	return operators
}

// etcdNamespaces returns the server names and ports that select namespaces. The certificate must cover each name.
func etcdNamespaces(serverNames []string, p *port) (etcd.Namespaces, error) {
	chosen := etcd.Namespaces{ServerNames: make(map[string]string)}
	for _, setting := range serverNames {
		namespace, host, _ := strings.Cut(strings.ToLower(setting), "=")
		if err := p.identity.CheckHost(tlsfiles.Setting{Flag: "--etcd-server-names", Value: host}); err != nil {
			return chosen, err
		}
		chosen.ServerNames[host] = namespace
	}
	for _, extra := range p.extras {
		chosen.Ports = append(chosen.Ports, etcd.Port{Listener: extra.socket, Namespace: extra.key})
	}
	return chosen, nil
}

// checkEtcd validates the operator and namespace settings of the etcd port.
func (c Config) checkEtcd() error {
	var errs []error
	operators := etcdOperators(c.EtcdOperators)
	for _, name := range operators.Names {
		if tenancy.ValidateName("operator", name) != nil {
			errs = append(errs, errors.New("--etcd-operators expects names of operators, not their credentials, such as eve or root=kamaji"))
		}
	}
	for commonName := range operators.Certificates {
		if _, err := intercept.ParseUser(commonName); err == nil || commonName == "" {
			errs = append(errs, fmt.Errorf("--etcd-operators has the common name %q, which is empty or identifies an API key: use another name, such as root", commonName))
		}
	}
	if len(operators.Certificates) > 0 && c.TLS.Etcd.CAFile == "" {
		errs = append(errs, errors.New("--etcd-operators names a certificate, which needs --etcd-client-ca-file: anyone with that CA's key can act as the operator"))
	}
	namespaces, hosts := make(map[string]bool), make(map[string]bool)
	for _, setting := range c.EtcdServerNames {
		namespace, host, _ := strings.Cut(setting, "=")
		if host = strings.ToLower(host); tenancy.ValidateName("namespace", namespace) != nil || host == "" ||
			strings.ContainsAny(host, ":*") || net.ParseIP(host) != nil || hosts[host] {
			errs = append(errs, fmt.Errorf("--etcd-server-names has %q, but expects NAMESPACE=HOST with each host name once, such as events=events.etcd.example.com", setting))
		}
		namespaces[namespace], hosts[host] = true, true
	}
	if len(hosts) > 0 && c.TLS.Dir == "" && c.TLS.Etcd.CertFile == "" {
		errs = append(errs, errors.New("--etcd-server-names needs TLS on the etcd port: give it a certificate, or use --listen-etcd-namespaces"))
	}
	for _, setting := range c.ListenEtcdNamespaces {
		namespace, address, _ := strings.Cut(setting, "=")
		if namespaces[namespace] = true; address == "" || tenancy.ValidateName("namespace", namespace) != nil {
			errs = append(errs, fmt.Errorf("--listen-etcd-namespaces has %q, but expects NAMESPACE=HOST:PORT, such as events=127.0.0.1:2381", setting))
		}
	}
	if len(namespaces) > etcdNamespacesMax {
		errs = append(errs, fmt.Errorf("--etcd-server-names and --listen-etcd-namespaces name %d namespaces, but the limit is %d", len(namespaces), etcdNamespacesMax))
	}
	return errors.Join(errs...)
}

// etcdMembers lists the cluster's nodes by name, except removed ones. It includes this node even without the catalog.
func (n *Node) etcdMembers() []etcd.Member {
	self := n.local.id()
	list := []etcd.Member{{NodeID: self, Name: n.local.cfg.Name, URL: n.EtcdURL()}}
	for id, record := range n.local.directory.Nodes() {
		if id != self && record.GetState() != internalv1.NodeState_NODE_STATE_REMOVED && record.GetEtcdUrl() != "" {
			list = append(list, etcd.Member{NodeID: id, Name: record.GetName(), URL: record.GetEtcdUrl()})
		}
	}
	slices.SortFunc(list, func(a, b etcd.Member) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// noReplicas is the etcd.Node of a gateway-only node.
type noReplicas struct{}

// ShardStatus implements etcd.Node.
func (noReplicas) ShardStatus(shards.ShardID) (shards.ReplicaStatus, bool) {
	return shards.ReplicaStatus{}, false
}

// ReadOnly implements etcd.Node.
func (noReplicas) ReadOnly() bool { return false }
