package dns

import (
	"context"
	"iter"
	"strings"
	"sync"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// listFresh is for how long a list of the services says which names do not exist.
	listFresh = 5 * time.Second
	// listMax is how long making one may take.
	listMax = 30 * time.Second
	// listedMax is how many services are listed at most.
	listedMax = 100_000
	// absentFor is for how long a name stays one that does not exist, and absentMax how many of them are remembered: search domains have
	// the same ones be asked for again and again.
	absentFor = time.Second
	absentMax = 10_000
)

// Directory lists the services whose names begin with a prefix.
type Directory interface {
	Services(ctx context.Context, prefix string) iter.Seq2[flotilla.ServiceInfo, error]
}

// names are the names that exist, as of the last list of the services. One list is made at a time, in the background: what it has is
// answered at once, however many names that somebody has made up wait for the next one.
type names struct {
	// wanted holds a token while another list is asked for.
	wanted chan struct{}

	mu     sync.Mutex
	known  known
	listed bool // once there was a list
	since  time.Time
	err    error         // why there is no newer list
	next   chan struct{} // closed with the next one
	// absent is until when names do not exist.
	absent map[string]time.Time
}

// known are the names of services, and their parents: those that have names of services below them, such as eu with orders.eu. They
// exist although they have no records: to say that they do not would say the same of everything below (RFC 8020).
type known struct{ services, parents map[string]bool }

func newKnown() known { return known{make(map[string]bool), make(map[string]bool)} }

// add reports whether there is room for more.
func (k known) add(service string) (more bool) {
	k.services[service] = true
	for _, parent, ok := strings.Cut(service, "."); ok; _, parent, ok = strings.Cut(parent, ".") {
		k.parents[parent] = true
	}
	return len(k.services) < listedMax
}

func newNames() *names {
	return &names{wanted: make(chan struct{}, 1), known: newKnown(), next: make(chan struct{}), absent: make(map[string]time.Time)}
}

// run makes lists when they are asked for, until the context ends.
func (n *names) run(ctx context.Context, directory Directory) {
	for {
		select {
		case <-n.wanted:
			n.list(ctx, directory)
		case <-ctx.Done():
			return
		}
	}
}

func (n *names) list(ctx context.Context, directory Directory) {
	ctx, cancel := context.WithTimeout(ctx, listMax)
	defer cancel()
	list := newKnown()
	var failed error
	for service, err := range directory.Services(ctx, "") {
		if failed = err; err != nil || !list.add(service.Name) {
			break
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.err = failed; failed == nil { // else what was known stays good
		n.known, n.listed = list, true
	}
	n.since = time.Now()
	close(n.next)
	n.next = make(chan struct{})
}

// want asks for another list. It does not block.
func (n *names) want() {
	select {
	case n.wanted <- struct{}{}:
	default:
	}
}

// has reports whether a name is known: as that of a service, or as a parent.
func (n *names) has(name string) (service, parent bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.known.services[name], n.known.parents[name]
}

// found notes a service that is newer than the list.
func (n *names) found(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.known.services) < listedMax {
		n.known.add(name)
	}
}

// isAbsent reports whether it was found a moment ago that there is no service of this name.
func (n *names) isAbsent(name string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Now().Before(n.absent[name])
}

// missed notes that there is no service of this name.
func (n *names) missed(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.absent) >= absentMax {
		clear(n.absent)
	}
	n.absent[name] = time.Now().Add(absentFor)
}

// isParent reports whether a name has others below it. If it is not known it waits for a list that is fresh, in one of places. Its error says
// that there is none.
func (n *names) isParent(ctx context.Context, name string, places chan struct{}) (bool, error) {
	for waiting := false; ; {
		n.mu.Lock()
		known, listed, next, err := n.known.parents[name], n.listed, n.next, n.err
		fresh := !n.since.IsZero() && time.Since(n.since) < listFresh
		n.mu.Unlock()
		if !fresh {
			n.want()
		}
		switch {
		case known:
			return true, nil
		case fresh && listed:
			return false, nil
		case fresh:
			return false, err
		case !waiting:
			done, err := wait(places)
			if err != nil {
				return false, err
			}
			defer done()
			waiting = true
		}
		select {
		case <-next:
		case <-ctx.Done():
			if listed {
				return false, nil
			}
			return false, context.Cause(ctx)
		}
	}
}

// exists looks whether there is a service that no list has. Asking for its instances would have them be kept in memory, in the place of
// a real one's, if somebody has made the name up.
func exists(ctx context.Context, directory Directory, name string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupMax/2) // the rest is for the instances
	defer cancel()
	for service, err := range directory.Services(ctx, name) {
		return err == nil && service.Name == name, err // names come in their order
	}
	return false, nil
}
