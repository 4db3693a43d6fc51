package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// This file has what a node looks for at its start because it would show much later, and as something else.

// lookUpMax is how long a name may take to be resolved.
const lookUpMax = 5 * time.Second

// checkNames warns of names that this node is to call, or to be called by, and that have no address. The start goes on beside
// it, and also afterwards: in a container a name may come only once its node runs.
func (n *Node) checkNames(ctx context.Context) (func() error, error) {
	type use struct{ flag, address, advice string }
	const own = "other nodes may not find this one: give it a name or an address that they reach, or add this one to DNS"
	uses := []use{{"--advertise-peer", n.ports.advertised.peer, own}, {"--advertise-raft", n.ports.advertised.raft, own}}
	for _, address := range n.cfg.Join {
		uses = append(uses, use{"--join", address, "correct it, or add it to DNS; it is tried again"})
	}
	return n.background(ctx, func(ctx context.Context) error {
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
					n.cfg.Log.Warn("a name resolves to no address", "flag", u.flag, "name", host, "advice", u.advice, "err", err)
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

// refuseEtcdData refuses to make a node in the data directory of an etcd: it would serve nothing of it, and look as if all was lost.
func refuseEtcdData(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, "member", "snap", "db")); err != nil {
		return nil //nolint:nilerr // it is none
	}
	return fmt.Errorf("%s has the data of an etcd: give this node an empty directory with --data-dir, and bring the keys over with 'flotilla etcd restore'", dir)
}

// checkName refuses the data directory of one node under the name of another, which would be removed from the cluster for it.
func (n *Node) checkName(nodes map[string]*internalv1.NodeRecord) error {
	had := nodes[n.dir.Identity().NodeID].GetName()
	if had == "" || had == n.cfg.Name || n.alone() {
		return nil
	}
	for _, other := range nodes {
		if other.GetName() == n.cfg.Name && other.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			return fmt.Errorf("the data directory %s is that of node %s, and %s is another node of its cluster: give this node its own directory or an empty one, or start it with --node-name %[2]s",
				n.dir.Path(), had, n.cfg.Name)
		}
	}
	return nil
}

// tellOfRenaming warns if the node had another name. That is allowed, as the default is the name of the host.
func (n *Node) tellOfRenaming() {
	if had := n.directory.Node(n.dir.Identity().NodeID).GetName(); had != "" && had != n.cfg.Name && !n.alone() {
		n.cfg.Log.Warn("the data directory is that of a node with another name, which is renamed", "was", had, "is", n.cfg.Name,
			"advice", "if it is the wrong directory, stop this node and look at --data-dir")
	}
}
