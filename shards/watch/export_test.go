package watch

import "github.com/flotillakv/flotilla/tenancy"

// DelayWorker keeps an idle feed from starting its worker, as a busy machine can. The returned function does the work that has been
// queued meanwhile.
func (h *Hub) DelayWorker(ns tenancy.NamespaceID) (run func()) {
	f := h.feed(ns)
	f.queueMu.Lock()
	defer f.queueMu.Unlock()
	f.running = true
	return f.run
}
