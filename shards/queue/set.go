package queue

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

func set(tx procedure.Tx, req *flotillav1.SetQueueRequest) (*flotillav1.SetQueueResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	versioned := tx.Level() >= levelVersions
	if versioned && req.IfVersion != nil && req.GetIfVersion() != q.version() {
		return nil, q.otherVersion()
	}
	before, wanted := q.GetSettings(), req.GetSettings()
	if q.messages() > 0 && (before.GetFifo() != wanted.GetFifo() || wanted.GetFifo() && ms(before.GetDelay()) != ms(wanted.GetDelay())) {
		return nil, ErrNotEmpty
	}
	if tx.Level() >= levelLimits {
		if err := checkLimits(wanted); err != nil {
			return nil, err
		}
	}
	if versioned {
		if err := q.nextVersion(req.GetNotes()); err != nil {
			return nil, err
		}
	}
	q.change()
	limits := q.groupBounds()
	if q.Settings = req.GetSettings(); q.groupBounds() != limits && q.GetReady() > 0 {
		q.relist()
	}
	s.save()
	return &flotillav1.SetQueueResponse{}, nil
}
