package registry

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A SetHealth request without a token comes from an operator. If it sets HEALTH_CRITICAL, it overrides the instance's own reports
// until the next such request sets another status.
//
// The override belongs to the process. It survives a registration that names a current or former token, but not one without a token.
// Otherwise, an application that drains itself without its token would still be critical after a restart.
//
// When an instance with an override is removed, the override is kept in a row of its own, in case the process comes back:
//
//	3 | name | 0xff | id    -> internal.v1.KeptOverride
//
// These rows count toward the storage quota, and a timer deletes them. Its name is that of an attachment with the token 0.
const (
	keptOverrideRows = 3
	// overrideKeptMS is as long as the longest time for which a doubtful instance can stay listed.
	overrideKeptMS = uint64(keepForMax / 1e6)
)

func keptOverrideKey(service, id string) []byte {
	key := instanceKey(service, id)
	key[0] = keptOverrideRows
	return key
}

// applyHealth applies a SetHealth request to an instance.
func applyHealth(tx procedure.Tx, i *internalv1.RegisteredInstance, req *flotillav1.SetHealthRequest) {
	health, note, own := stated(req.GetHealth()), req.GetNote(), i.GetOverridden()
	byInstance, hidden := req.GetToken() != 0, req.GetToken() != 0 && own != nil
	replaced := i.GetInstance().GetHealthNote()
	if hidden {
		replaced = own.GetNote()
	}
	if !procedure.FitsOptionalText(tx, len(note)-len(replaced)) {
		note = ""
	}
	switch {
	case predatesOverrides(tx):
	case hidden:
		i.ReportsHealth, own.Health, own.Note = true, health, note
		return
	case byInstance:
		i.ReportsHealth = true
	case health != flotillav1.Health_HEALTH_CRITICAL:
		// An instance reports only changes, so it would not repeat that its check is failing.
		if i.GetReportsHealth() && own.GetHealth() > health {
			health, note = own.GetHealth(), own.GetNote()
		}
		i.Overridden = nil
	case own == nil:
		i.Overridden = &internalv1.OwnHealth{Health: i.GetInstance().GetHealth()}
		if procedure.FitsOptionalText(tx, len(note)) {
			i.Overridden.Note = replaced
		}
	}
	i.Instance.Health, i.Instance.HealthNote = health, note
}

// inheritOverride applies the override of an earlier registration to a new one by the same process. before is the stored instance,
// or nil.
func (s *service) inheritOverride(i, before *internalv1.RegisteredInstance, req *flotillav1.RegisterInstanceRequest) {
	if predatesOverrides(s.tx) {
		return
	}
	overridden, note, reports := before.GetOverridden() != nil, before.GetInstance().GetHealthNote(), before.GetReportsHealth()
	if before == nil {
		kept := s.dropOverride(req.GetInstance().GetId())
		overridden, note, reports = kept != nil, kept.GetNote(), kept.GetReportsHealth()
	}
	if req.GetToken() == 0 && req.GetFormerToken() == 0 {
		return
	}
	i.ReportsHealth = reports || req.GetToken() != 0
	if overridden {
		i.Overridden = &internalv1.OwnHealth{Health: i.GetInstance().GetHealth(), Note: i.GetInstance().GetHealthNote()}
		i.Instance.Health, i.Instance.HealthNote = flotillav1.Health_HEALTH_CRITICAL, note
	}
}

// keepOverride stores the override of an instance that is being deleted, if it has one.
func (s *service) keepOverride(id string, i *internalv1.RegisteredInstance) {
	if i.GetOverridden() == nil {
		return
	}
	kept := &internalv1.KeptOverride{
		Note: i.GetInstance().GetHealthNote(), ReportsHealth: i.GetReportsHealth(), ExpiresMs: s.tx.ClockMS() + overrideKeptMS,
	}
	procedure.WriteRow(s.tx, keptOverrideKey(s.name, id), kept)
	s.tx.WakeAt(kept.GetExpiresMs(), attachmentName(s.name, id, 0))
}

// dropOverride deletes and returns the override of a deleted instance. It returns nil if there is none.
func (s *service) dropOverride(id string) *internalv1.KeptOverride {
	kept := procedure.ReadRow[internalv1.KeptOverride](s.tx, keptOverrideKey(s.name, id))
	if kept != nil {
		s.tx.DeleteRow(keptOverrideKey(s.name, id))
		s.tx.CancelWakeAt(kept.GetExpiresMs(), attachmentName(s.name, id, 0))
	}
	return kept
}

// liftWhileAway handles a SetHealth request for an instance without a lease, which is nil if it has been deleted. It reports whether
// the request has lifted an override.
func (s *service) liftWhileAway(i *internalv1.RegisteredInstance, req *flotillav1.SetHealthRequest) bool {
	if predatesOverrides(s.tx) || req.GetToken() != 0 || req.GetHealth() == flotillav1.Health_HEALTH_CRITICAL {
		return false
	}
	if i == nil {
		return s.dropOverride(req.GetId()) != nil
	}
	return i.GetOverridden() != nil
}
