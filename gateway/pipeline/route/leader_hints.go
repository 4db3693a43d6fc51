package route

import (
	"time"

	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// leaderHintInterval is the minimum interval between identical leader hints, which clients may forget.
	leaderHintInterval = time.Second
	// leaderHintsMax limits the remembered hints.
	leaderHintsMax = 1024
)

// leaderHints records the hints sent for namespaces that other nodes lead. The zero value is ready to use. It is
// not safe for concurrent use.
type leaderHints map[tenancy.NamespaceID]leaderHint

type leaderHint struct {
	node string
	at   time.Time
}

// isNews reports whether a hint is due, and records it as sent.
func (l *leaderHints) isNews(ns tenancy.NamespaceID, node string, now time.Time) bool {
	last, ok := (*l)[ns]
	if ok && last.node == node && now.Sub(last.at) < leaderHintInterval {
		return false
	}
	if *l == nil {
		*l = make(leaderHints)
	}
	if !ok && len(*l) >= leaderHintsMax {
		for other := range *l { // evicts any entry; at worst its hint is repeated early
			delete(*l, other)
			break
		}
	}
	(*l)[ns] = leaderHint{node, now}
	return true
}

// hintLeader reports the leader of an operation's namespace, if that is another node.
func (p *Pipeline) hintLeader(op *operation) {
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
