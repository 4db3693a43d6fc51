package config

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// Served returns the version that is served to a client, and that version's serial number. Both are 0 if no version is served.
func Served(name string, state *internalv1.ConfigState, subject string, labels map[string]string) (version, serial uint64) {
	if r := state.GetRollout(); r != nil && Reaches(name, r, subject, labels) {
		return r.GetRollout().GetVersion(), r.GetSerial()
	}
	return state.GetCurrent(), state.GetCurrentSerial()
}

// Reaches reports whether a document's rollout includes a client. A nil rollout includes all clients.
func Reaches(name string, r *internalv1.ConfigRollout, subject string, labels map[string]string) bool {
	for label, value := range r.GetRollout().GetLabels() { //tidy:order all must match
		if has, ok := labels[label]; !ok || has != value {
			return false
		}
	}
	if r.GetRollout() == nil || r.GetRollout().Percent == nil || r.GetRollout().GetPercent() >= 100 {
		return true
	}
	return subject != "" && placeOf(name, r.GetSeed(), subject) < r.GetRollout().GetPercent()
}

// placeOf maps a subject (a client's identifier) to a number from 0 up to 100. A rollout includes the subject if the rollout's
// percentage is above that number. The number is a stable hash of the document's name, the rollout's seed and the subject (D2).
func placeOf(name string, seed uint64, subject string) float64 {
	text := binary.BigEndian.AppendUint64(append([]byte(name), procedure.NameEnd), seed)
	hash := sha256.Sum256(append(text, subject...))
	return float64(binary.BigEndian.Uint64(hash[:])>>11) / (1 << 53) * 100
}

func setRollout(tx procedure.Tx, req *flotillav1.SetRolloutRequest) (*flotillav1.SetRolloutResponse, error) {
	d, err := openInRollout(tx, req.GetName(), req.GetRollout().GetVersion())
	if err != nil {
		return nil, err
	}
	if err := d.requireAudience(req.GetIfRollout()); err != nil {
		return nil, err
	}
	d.Rollout.Rollout = req.GetRollout()
	d.save()
	return &flotillav1.SetRolloutResponse{}, nil
}

func endRollout(tx procedure.Tx, req *flotillav1.EndRolloutRequest) (*flotillav1.EndRolloutResponse, error) {
	d, err := openInRollout(tx, req.GetName(), req.GetVersion())
	if err != nil {
		return nil, err
	}
	former := uint64(0)
	if req.GetPromote() {
		former = d.GetCurrent()
		d.serve(req.GetVersion(), d.GetRollout().GetSerial())
	} else {
		d.noteAborted(req.GetVersion())
	}
	d.Rollout = nil
	d.forgetOld(former)
	d.save()
	return &flotillav1.EndRolloutResponse{}, nil
}

const levelRolloutConditions = 13

func levelOfCondition[R interface{ GetIfRollout() *flotillav1.Rollout }](req R) uint32 {
	if req.GetIfRollout() != nil {
		return levelRolloutConditions
	}
	return 0
}

// requireAudience returns ErrRollout unless the expected rollout is nil, or is active with the same percentage and labels.
func (d *doc) requireAudience(expected *flotillav1.Rollout) error {
	if expected == nil || predatesRolloutConditions(d.tx) {
		return nil
	}
	is := d.GetRollout().GetRollout()
	if is.GetVersion() != expected.GetVersion() || percentOf(is) != percentOf(expected) || !maps.Equal(is.GetLabels(), expected.GetLabels()) {
		return ErrRollout.With(refusal.Metadata{"version": is.GetVersion()})
	}
	return nil
}

func percentOf(r *flotillav1.Rollout) float64 {
	if r == nil || r.Percent == nil {
		return 100
	}
	return r.GetPercent()
}

// openInRollout opens a document, and fails unless the given version is being rolled out.
func openInRollout(tx procedure.Tx, name string, version uint64) (*doc, error) {
	d := open(tx, name)
	if d.GetNewest() == 0 {
		return nil, ErrNotFound
	}
	return d, d.requireRollout(version)
}
