package reports

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// errorBytesMax is how much of a report's error is kept.
	errorBytesMax = 1 << 10
	// These approximate the memory of a watcher, of each of its documents, and of each label or report, without their text.
	watcherBytes  = 640
	documentBytes = 256
	elementBytes  = 96
)

// A watcher is what one request says about its sender. It is immutable.
type watcher struct {
	key     watcherKey
	names   []string
	subject string
	labels  map[string]string
	reports []report
	bytes   int
}

// A watcherKey is the same for all requests of a watcher.
type watcherKey struct {
	namespace tenancy.NamespaceID
	// hash is of the watcher's ID if identified is true, and otherwise of its names, subject and labels.
	hash       uint64
	identified bool
}

type report struct {
	name              string
	version, rejected uint64
	message           string
}

func newWatcher(namespace tenancy.NamespaceID, req *flotillav1.FetchConfigsRequest) *watcher {
	w := &watcher{names: req.GetNames(), subject: req.GetSubject(), labels: req.GetLabels(), bytes: watcherBytes + len(req.GetSubject())}
	identity := []byte(req.GetWatcherId())
	if len(identity) == 0 {
		identity = fmt.Appendf(nil, "%q %q %q", w.names, w.subject, w.labels) // fmt sorts maps
	}
	hash := sha256.Sum256(identity)
	w.key = watcherKey{namespace, binary.BigEndian.Uint64(hash[:]), req.GetWatcherId() != ""}
	for _, name := range w.names {
		w.bytes += documentBytes + len(name)
	}
	for name, value := range w.labels {
		w.bytes += elementBytes + len(name) + len(value)
	}
	for _, r := range req.GetReports() {
		kept := report{name: r.GetName(), version: r.GetVersion(), rejected: r.GetRejectedVersion()}
		if kept.rejected != 0 {
			kept.message = truncate(r.GetError(), errorBytesMax)
		}
		w.reports = append(w.reports, kept)
		w.bytes += elementBytes + len(kept.name) + len(kept.message)
	}
	return w
}

func (w *watcher) reportOn(name string) (report, bool) {
	if i := slices.IndexFunc(w.reports, func(r report) bool { return r.name == name }); i >= 0 {
		return w.reports[i], true
	}
	return report{}, false
}

func (w *watcher) rejects() bool {
	return slices.ContainsFunc(w.reports, func(r report) bool { return r.rejected != 0 })
}

// truncate returns at most the first bytes of a text. It keeps characters whole, and does not keep the rest in memory.
func truncate(text string, bytes int) string {
	if len(text) <= bytes {
		return text
	}
	return strings.Clone(strings.ToValidUTF8(text[:bytes], ""))
}
