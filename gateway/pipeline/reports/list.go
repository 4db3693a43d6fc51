package reports

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards/procedures/config"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// nodeErrorsMax limits the different errors that one node lists.
	nodeErrorsMax = 100
	// subjectsMax is the number of subjects that are shown as examples.
	subjectsMax = 5
)

type peerServer struct {
	internalv1grpc.UnimplementedReportServiceServer
	tracker *Tracker
}

// Server returns the service that other nodes call.
func (t *Tracker) Server() internalv1grpc.ReportServiceServer { return peerServer{tracker: t} }

// ListWatchers implements ReportService.
func (s peerServer) ListWatchers(ctx context.Context, req *internalv1.ListWatchersRequest) (*internalv1.ListWatchersResponse, error) {
	return s.tracker.list(ctx, req)
}

// list returns this node's watchers of a document.
func (t *Tracker) list(ctx context.Context, req *internalv1.ListWatchersRequest) (*internalv1.ListWatchersResponse, error) {
	id := tenancy.TenantID(req.GetTenant())
	if err := t.listing.Take(ctx, id, 0); err != nil {
		return nil, err
	}
	defer t.listing.End(id)
	waits, incomplete := t.snapshot(id, documentKey{tenancy.NamespaceID(req.GetNamespaceId()), req.GetName()})
	response := &internalv1.ListWatchersResponse{Incomplete: incomplete}
	type group struct {
		state             internalv1.WatcherState
		targeted          bool
		version, rejected uint64
		message           uint32
	}
	positions, examples, now := map[string]uint32{}, map[group]int{}, time.Now()
	for _, w := range waits {
		r, reports := w.watcher.reportOn(req.GetName())
		row := &internalv1.Watcher{
			AgeMs: uint64(now.Sub(w.began).Milliseconds()), Reports: reports, Version: r.version, RejectedVersion: r.rejected,
			Targeted: config.Reaches(req.GetName(), req.GetRollout(), w.watcher.subject, w.watcher.labels),
		}
		if w.watcher.key.identified {
			row.Id = w.watcher.key.hash
		}
		if w.state == stopped {
			row.State = internalv1.WatcherState_WATCHER_STATE_STOPPED
			if r.rejected != 0 && w.watcher.subject != "" {
				hash := sha256.Sum256([]byte(w.watcher.subject))
				row.FailedSubject = binary.BigEndian.Uint64(hash[:])
			}
		} else if silent := now.Sub(w.ended); w.state == changed && silent >= responseGrace {
			row.State, row.SilentMs = internalv1.WatcherState_WATCHER_STATE_LOST, uint64(silent.Milliseconds())
		}
		if r.message != "" && positions[r.message] == 0 && len(response.GetErrors()) < nodeErrorsMax {
			response.Errors = append(response.Errors, r.message)
			positions[r.message] = uint32(len(response.GetErrors()))
		}
		row.Error = positions[r.message]
		if g := (group{row.GetState(), row.GetTargeted(), r.version, r.rejected, row.GetError()}); reports && w.watcher.subject != "" && examples[g] < subjectsMax {
			examples[g]++
			row.Subject = w.watcher.subject
		}
		response.Watchers = append(response.Watchers, row)
	}
	return response, nil
}

// snapshot copies the waits for a document, so that they can be examined without the lock.
func (t *Tracker) snapshot(id tenancy.TenantID, document documentKey) (waits []Wait, incomplete bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	tn := t.tenants[id]
	if tn == nil {
		return nil, false
	}
	waits = make([]Wait, 0, len(tn.byDocument[document]))
	for w := range tn.byDocument[document] {
		waits = append(waits, *w)
	}
	return waits, tn.untracked > 0
}
