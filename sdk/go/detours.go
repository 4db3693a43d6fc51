package flotilla

import (
	"cmp"
	"context"
	"errors"
	"maps"
)

// In a partial partition, an endpoint can fail for some namespaces and work for others. A detour sends one
// namespace to another endpoint, until that fails too.

// errRerouted cancels a watch or a wait, so that it continues on the namespace's new endpoint.
var errRerouted = errors.New("the namespace is now served by another endpoint")

// A binding is a watch or a wait on an endpoint.
type binding struct {
	index  int
	cancel context.CancelCauseFunc
}

// serving returns the endpoint for a namespace's requests, without regard to its leader.
func (e *endpoints) serving(namespace string) int {
	known := e.known.Load()
	if index, ok := known.detours[cmp.Or(namespace, defaultNamespace)]; ok {
		return index
	}
	return known.current
}

// alternative returns the nth endpoint to try, counted from 0, when the endpoint from is slow.
func (e *endpoints) alternative(namespace string, from, n int) int {
	first := e.serving(namespace)
	if first == from {
		n++
	}
	return e.known.Load().after(first, n)
}

// detour moves a namespace, with its watches and waits, from one endpoint to another.
func (e *endpoints) detour(namespace string, from, to int) {
	if from == to {
		return
	}
	namespace = cmp.Or(namespace, defaultNamespace)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.avoid(from)
	if e.serving(namespace) != to || e.leader(namespace) == from {
		known := *e.known.Load()
		known.leaders, known.detours = maps.Clone(known.leaders), withRoutes(known.detours, map[string]int{namespace: to})
		delete(known.leaders, namespace)
		e.reroute(&known)
	}
	for b := range e.bindings[namespace] {
		if b.index == from {
			b.cancel(errRerouted)
		}
	}
}

// bind selects the endpoint for a watch or a wait. Until release is called, a detour from there cancels it with errRerouted.
func (e *endpoints) bind(namespace string, cancel context.CancelCauseFunc) (index int, release func()) {
	if len(e.urls) == 1 {
		return 0, func() {}
	}
	namespace = cmp.Or(namespace, defaultNamespace)
	e.mu.Lock()
	defer e.mu.Unlock()
	b := &binding{e.serving(namespace), cancel}
	if e.bindings[namespace] == nil {
		e.bindings[namespace] = make(map[*binding]struct{})
	}
	e.bindings[namespace][b] = struct{}{}
	return b.index, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		if delete(e.bindings[namespace], b); len(e.bindings[namespace]) == 0 {
			delete(e.bindings, namespace)
		}
	}
}
