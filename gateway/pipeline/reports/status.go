package reports

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/fanout"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	versionsMax   = 100
	rejectionsMax = 20
	// clockSlack allows for the difference between this node's clock and the clock that dated a version.
	clockSlack = time.Second
)

// Document identifies a document and its newest served version.
type Document struct {
	Tenant    tenancy.TenantID
	Namespace tenancy.NamespaceID
	Name      string
	// Version is the version being rolled out, or else the current version. It was published at PublishTime.
	Version     uint64
	PublishTime time.Time
	// Rollout is nil if there is none.
	Rollout *internalv1.ConfigRollout
}

// Status summarizes a document's watchers on all nodes. It takes up to a second. examined is the number of watchers that it read.
func (t *Tracker) Status(ctx context.Context, d Document) (status *flotillav1.GetConfigStatusResponse, examined int, err error) {
	req := &internalv1.ListWatchersRequest{Tenant: string(d.Tenant), NamespaceId: uint64(d.Namespace), Name: d.Name, Rollout: d.Rollout}
	local, err := t.list(ctx, req)
	if err != nil {
		return nil, 0, err
	}
	var nodes map[string]*internalv1.NodeRecord
	if t.cfg.Nodes != nil {
		nodes = t.cfg.Nodes()
	}
	results := append(fanout.Call(ctx, t.cfg.NodeID, nodes, t.cfg.ListWatchers, req),
		&fanout.Result[*internalv1.ListWatchersResponse]{Response: local})
	s := newSummary(d)
	latest := map[uint64]listed{}
	for _, result := range results {
		switch {
		case grpcstatus.Code(result.Err) == codes.Unimplemented:
			s.missing = append(s.missing, "runs an older version")
		case result.Err != nil:
			s.missing = append(s.missing, "did not respond")
		case result.Response.GetIncomplete():
			s.missing = append(s.missing, "has too many watchers to count")
		}
		examined += len(result.Response.GetWatchers())
		for _, row := range result.Response.GetWatchers() {
			w := listed{Watcher: row}
			if i, messages := int(row.GetError()), result.Response.GetErrors(); i > 0 && i <= len(messages) {
				w.message = messages[i-1]
			}
			if row.GetId() == 0 {
				s.add(w)
			} else if other, seen := latest[row.GetId()]; !seen || row.GetAgeMs() < other.GetAgeMs() { // REP2
				latest[row.GetId()] = w
			}
		}
	}
	// An application that crashes in a loop has a new watcher each time, but is one client.
	failed := map[uint64]listed{}
	for _, w := range latest {
		if subject := w.GetFailedSubject(); subject == 0 {
			s.add(w)
		} else if other, seen := failed[subject]; !seen || w.GetAgeMs() < other.GetAgeMs() {
			failed[subject] = w
		}
	}
	for _, w := range failed {
		s.add(w)
	}
	return s.finish(), examined, nil
}

// listed is a watcher with the text of its error.
type listed struct {
	*internalv1.Watcher
	message string
}

// summary counts watchers.
type summary struct {
	*flotillav1.GetConfigStatusResponse
	// versionAge is the time since the version was published.
	versionAge time.Duration
	versions   map[uint64]uint32
	rejections map[rejectionKey]*flotillav1.ConfigRejection
	// missing has a reason for each node whose watchers are not counted.
	missing []string
}

type rejectionKey struct {
	version uint64
	message string
}

func newSummary(d Document) *summary {
	return &summary{
		GetConfigStatusResponse: &flotillav1.GetConfigStatusResponse{Version: d.Version, Rollout: d.Rollout.GetRollout(), MissingNodes: map[string]string{}},
		versionAge:              time.Since(d.PublishTime), versions: map[uint64]uint32{}, rejections: map[rejectionKey]*flotillav1.ConfigRejection{},
	}
}

func (s *summary) add(w listed) {
	targeted := w.GetTargeted() && s.GetVersion() != 0
	rejected := targeted && w.GetRejectedVersion() == s.GetVersion()
	connected := w.GetState() == internalv1.WatcherState_WATCHER_STATE_UNSPECIFIED
	if !w.GetReports() {
		if connected {
			s.Unknown++
		}
		if connected && targeted {
			s.UnknownTargeted++
		}
		return
	}
	if connected {
		s.versions[w.GetVersion()]++
	}
	if w.GetRejectedVersion() != 0 {
		s.addRejection(w)
	}
	switch confirmed := w.GetVersion() == s.GetVersion(); {
	case !targeted:
	case rejected:
		s.Rejected++
	case connected && confirmed:
		s.Confirmed++
	case connected:
		s.Pending++
		s.PendingSubjects = addSubject(s.GetPendingSubjects(), w)
	case !confirmed && s.lostSincePublish(w):
		s.Lost++
		s.LostSubjects = addSubject(s.GetLostSubjects(), w)
	}
}

// lostSincePublish reports whether the change after which a watcher was lost can have been the version.
func (s *summary) lostSincePublish(w listed) bool {
	return w.GetState() == internalv1.WatcherState_WATCHER_STATE_LOST && time.Duration(w.GetSilentMs())*time.Millisecond <= s.versionAge+clockSlack
}

func (s *summary) addRejection(w listed) {
	key := rejectionKey{w.GetRejectedVersion(), w.message}
	r := s.rejections[key]
	if r == nil {
		r = &flotillav1.ConfigRejection{Version: key.version, Error: key.message}
		s.rejections[key] = r
	}
	r.Watchers++
	if w.GetState() == internalv1.WatcherState_WATCHER_STATE_STOPPED {
		r.Exited++
	}
	r.Subjects = addSubject(r.GetSubjects(), w)
}

// addSubject adds a watcher's subject to a short, sorted list of examples.
func addSubject(subjects []string, w listed) []string {
	if i, found := slices.BinarySearch(subjects, w.GetSubject()); !found && w.GetSubject() != "" {
		subjects = slices.Insert(subjects, i, w.GetSubject())
	}
	return subjects[:min(len(subjects), subjectsMax)]
}

func (s *summary) finish() *flotillav1.GetConfigStatusResponse {
	slices.Sort(s.missing)
	for i, reason := range s.missing { // only operators may see the names of nodes
		s.MissingNodes[strconv.Itoa(i+1)] = reason
	}
	for _, version := range slices.Backward(slices.Sorted(maps.Keys(s.versions))) {
		if len(s.GetVersions()) < versionsMax {
			s.Versions = append(s.Versions, &flotillav1.ConfigVersionUse{Version: version, Watchers: s.versions[version]})
		}
	}
	rejections := slices.SortedFunc(maps.Values(s.rejections), func(a, b *flotillav1.ConfigRejection) int {
		return cmp.Or(cmp.Compare(b.GetVersion(), a.GetVersion()), cmp.Compare(b.GetWatchers(), a.GetWatchers()), cmp.Compare(a.GetError(), b.GetError()))
	})
	s.Rejections = rejections[:min(len(rejections), rejectionsMax)]
	return s.GetConfigStatusResponse
}
