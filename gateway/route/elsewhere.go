package route

import (
	"time"

	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// tellElsewhereAgain is the minimum interval between identical leader hints, which clients may forget.
	tellElsewhereAgain = time.Second
	// ledElsewhereMax limits the remembered hints.
	ledElsewhereMax = 1024
)

// ledElsewhere records the hints sent for namespaces that other nodes lead. The zero value is ready to use. It is
// not safe for concurrent use.
type ledElsewhere map[tenancy.NamespaceID]toldLeader

type toldLeader struct {
	node string
	at   time.Time
}

// isNews reports whether a hint is due, and records it as sent.
func (l *ledElsewhere) isNews(ns tenancy.NamespaceID, node string, now time.Time) bool {
	last, ok := (*l)[ns]
	if ok && last.node == node && now.Sub(last.at) < tellElsewhereAgain {
		return false
	}
	if *l == nil {
		*l = make(ledElsewhere)
	}
	if !ok && len(*l) >= ledElsewhereMax {
		for other := range *l { // evicts any entry; at worst its hint is repeated early
			delete(*l, other)
			break
		}
	}
	(*l)[ns] = toldLeader{node, now}
	return true
}

// tellElsewhere reports the leader of an operation's namespace, if that is another node.
func (p *Pipeline) tellElsewhere(op *operation) {
	router := p.exec.router
	node := op.node
	if !op.isWrite() {
		node = router.target(op.route.Shard)
	}
	if node == "" || node == router.cfg.NodeID {
		return
	}
	p.mu.Lock()
	news := p.led.isNews(op.route.Namespace, node, time.Now())
	p.mu.Unlock()
	if news {
		p.elsewhere(op.namespace, node)
	}
}
