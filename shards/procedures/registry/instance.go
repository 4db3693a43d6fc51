package registry

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

func register(tx procedure.Tx, req *flotillav1.RegisterInstanceRequest) (*flotillav1.RegisterInstanceResponse, error) {
	instance := proto.CloneOf(req.GetInstance())
	name, id := instance.GetService(), instance.GetId()
	s, before := openService(tx, name), readInstance(tx, name, id)
	token, lives := before.GetInstance().GetToken(), before != nil && before.GetGoneMs() == 0
	switch {
	case req.GetToken() != 0 && (!lives || token != req.GetToken()):
		return nil, ErrNoInstance
	case req.GetFormerToken() != 0 && lives && token != req.GetFormerToken():
		return nil, ErrTaken
	}

	instance.Service, instance.Id, instance.Doubtful = "", "", false
	instance.Weight, instance.Health = cmp.Or(instance.GetWeight(), weightDefault), stated(instance.GetHealth())
	instance.Lease, instance.Token, instance.Since = req.GetLease(), token, before.GetInstance().GetSince()
	// After an outage, a whole fleet registers again on leases that have survived. Watchers must not be sent all of it.
	resumes := lives && token == req.GetFormerToken() && req.GetLease() == before.GetInstance().GetLease() && !predatesResuming(tx)
	if req.GetToken() == 0 && !resumes {
		instance.Token, instance.Since = tx.NextToken(), procedure.Time(tx.TimeMS())
	}

	if before != nil {
		s.remove(id, before)
	}
	if err := tx.AttachToLease(req.GetLease(), attachmentName(name, id, instance.GetToken())); err != nil {
		return nil, err
	}

	registered := &internalv1.RegisteredInstance{Instance: instance}
	s.inheritOverride(registered, before, req)
	if err := s.add(id, registered); err != nil {
		return nil, err
	}
	if !resumes || !proto.Equal(instance, before.GetInstance()) {
		s.save(id)
	}
	return &flotillav1.RegisterInstanceResponse{Token: instance.GetToken()}, nil
}

func setHealth(tx procedure.Tx, req *flotillav1.SetHealthRequest) (*flotillav1.SetHealthResponse, error) {
	s, i := openInstance(tx, req.GetService(), req.GetId(), req.GetToken())
	if (i == nil || i.GetGoneMs() != 0) && !s.liftWhileAway(i, req) {
		return nil, ErrNoInstance
	}
	if i == nil {
		return &flotillav1.SetHealthResponse{}, nil
	}
	health, note := i.GetInstance().GetHealth(), i.GetInstance().GetHealthNote()
	s.count(i, -1)
	applyHealth(tx, i, req)
	if err := s.add(req.GetId(), i); err != nil {
		return nil, err
	}
	if i.GetInstance().GetHealth() == health && i.GetInstance().GetHealthNote() == note {
		return &flotillav1.SetHealthResponse{}, nil // nothing changed, so waiters need no signal
	}
	s.save(req.GetId())
	return &flotillav1.SetHealthResponse{}, nil
}

// await implements the blocking read that waits for a registration to end. Its response is ready once the registration has ended.
func await(rows procedure.Rows, req *flotillav1.AwaitInstanceRequest) (answer *flotillav1.AwaitInstanceResponse, ready bool, err error) {
	i := readInstance(rows, req.GetService(), req.GetId())
	lives, same := i != nil && i.GetGoneMs() == 0, i.GetInstance().GetToken() == req.GetToken()
	answer = &flotillav1.AwaitInstanceResponse{Ended: !lives || !same, Replaced: lives && !same}
	return answer, answer.GetEnded(), nil
}

func deregister(tx procedure.Tx, req *flotillav1.DeregisterInstanceRequest) (*flotillav1.DeregisterInstanceResponse, error) {
	s, i := openInstance(tx, req.GetService(), req.GetId(), req.GetToken())
	if i == nil {
		return &flotillav1.DeregisterInstanceResponse{}, nil
	}
	s.remove(req.GetId(), i)
	if req.GetToken() == 0 { // the process may be cut off, and register again without noticing
		s.keepOverride(req.GetId(), i)
	}
	tx.DeleteRow(instanceKey(s.name, req.GetId()))
	s.save(req.GetId())
	return &flotillav1.DeregisterInstanceResponse{Deregistered: true}, nil
}

// openInstance returns a service and one of its instances. The instance is nil if it does not exist, or if its token differs from
// the given token. A token of 0 matches any instance.
func openInstance(tx procedure.Tx, name, id string, token uint64) (*service, *internalv1.RegisteredInstance) {
	s, i := openService(tx, name), readOpaque(tx, name, id)
	if token != 0 && i.GetInstance().GetToken() != token {
		return s, nil
	}
	return s, i
}

// serviceBytesMax limits the total size of a service's instances (V3).
const serviceBytesMax = 2 << 20

// add stores an instance, and adds it to the service's counts. It returns an error if the service would exceed serviceBytesMax. A
// change of health must succeed even if the service is full, so add first drops the instance's health note if the note does not
// fit.
func (s *service) add(id string, i *internalv1.RegisteredInstance) error {
	s.count(i, 1)
	if s.GetBytes() > serviceBytesMax && i.GetInstance().GetHealthNote() != "" {
		s.count(i, -1)
		i.Instance.HealthNote = ""
		s.count(i, 1)
	}
	if s.GetBytes() > serviceBytesMax {
		return &tenancy.QuotaError{Limit: "service_bytes_max", Value: serviceBytesMax}
	}
	procedure.WriteRow(s.tx, instanceKey(s.name, id), i)
	return nil
}

// remove subtracts an instance from the counts, and detaches it from its lease or cancels its timer. It signals the
// registration's waiters (V4), which then check whether the registration has ended or was only updated.
func (s *service) remove(id string, i *internalv1.RegisteredInstance) {
	s.count(i, -1)
	attachment := attachmentName(s.name, id, i.GetInstance().GetToken())
	if i.GetGoneMs() == 0 {
		s.tx.Signal(attachment)
		s.tx.DetachFromLease(i.GetInstance().GetLease(), attachment)
	} else {
		s.tx.CancelWakeAt(i.GetWakeMs(), attachment)
	}
}

// count adds an instance to the service's counts if sign is 1, or subtracts it if sign is -1.
func (s *service) count(i *internalv1.RegisteredInstance, sign int) {
	all, healthy := &s.Instances, &s.Healthy
	if i.GetGoneMs() != 0 {
		all, healthy = &s.Gone, &s.GoneHealthy
	}
	*all += uint32(sign)
	if i.GetInstance().GetHealth() != flotillav1.Health_HEALTH_CRITICAL {
		*healthy += uint32(sign)
	}
	s.Bytes += uint64(sign * (instanceOverheadBytes + proto.Size(i.GetInstance())))
}

// weightDefault is the weight of an instance that sets none.
const weightDefault = 100

// instanceOverheadBytes estimates the bytes that a response adds to a stored instance, such as its service name and ID.
const instanceOverheadBytes = 64

// stated returns the health that a request states, or HEALTH_PASSING if it states none.
func stated(health flotillav1.Health) flotillav1.Health {
	return max(health, flotillav1.Health_HEALTH_PASSING)
}
