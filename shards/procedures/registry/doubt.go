package registry

import (
	"time"

	"github.com/flotillakv/flotilla/shards/procedure"
)

const (
	// togetherMS is the period in milliseconds within which several lease expiries count as one mass failure.
	togetherMS = 60_000
	// keptForDefault is the default limit on how long instances whose leases ended in a mass failure stay listed.
	keptForDefault = time.Hour
)

// doubt updates the service's Doubting flag. The flag is set if the percentage of instances whose leases have recently ended is
// above keep_percent. A network failure is then a more likely cause than a failure of the instances, so those instances are
// listed as doubtful while the flag is set.
func (s *service) doubt() {
	gone, all := uint64(s.GetGone()), uint64(s.GetGone())+uint64(s.GetInstances())
	most := uint64(s.GetSettings().GetKeepPercent())
	s.Doubting = most > 0 && gone*100 > most*all
}

// leaseEnded removes an instance whose lease has ended. If the service sets keep_percent, the instance is only marked as gone,
// and a timer deletes it later (see wake).
func leaseEnded(tx procedure.Tx, attachment []byte) {
	name, id, token := ofAttachment(attachment)
	s, i := openInstance(tx, name, id, token)
	if i == nil {
		return
	}
	tx.Signal(attachment)
	s.count(i, -1)
	if s.GetSettings().GetKeepPercent() == 0 {
		s.keepOverride(id, i)
		tx.DeleteRow(instanceKey(name, id))
		s.save(id)
		return
	}
	i.Instance.Lease, i.GoneMs = 0, max(tx.ClockMS(), 1)
	i.WakeMs = i.GetGoneMs() + togetherMS
	tx.WakeAt(i.GetWakeMs(), attachment)
	s.count(i, 1)
	procedure.WriteRow(tx, instanceKey(name, id), i)
	s.save(id)
}

// wake handles the timer of an instance whose lease has ended, and deletes the instance. If the service suspects a network
// failure (see doubt) and keep_for has not passed, wake keeps the instance and sets the timer again. A timer without a token
// deletes a kept override instead.
func wake(tx procedure.Tx, attachment []byte) {
	name, id, token := ofAttachment(attachment)
	if token == 0 {
		tx.DeleteRow(keptOverrideKey(name, id))
		return
	}
	s, i := openInstance(tx, name, id, token)
	if i.GetGoneMs() == 0 {
		return
	}
	keptFor := keptForDefault
	if s.GetSettings().GetKeepFor() != nil {
		keptFor = s.GetSettings().GetKeepFor().AsDuration()
	}
	until := i.GetGoneMs() + uint64(keptFor.Milliseconds())
	if s.GetDoubting() && tx.ClockMS() < until {
		i.WakeMs = min(tx.ClockMS()+togetherMS, until)
		tx.WakeAt(i.GetWakeMs(), attachment)
		procedure.WriteRow(tx, instanceKey(name, id), i)
		return
	}
	s.count(i, -1)
	s.keepOverride(id, i)
	tx.DeleteRow(instanceKey(name, id))
	s.save(id)
}
