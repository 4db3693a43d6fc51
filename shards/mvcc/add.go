package mvcc

import (
	"strconv"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// CheckAdd validates a request.
func CheckAdd(req *flotillav1.AddRequest, lim Limits) error {
	if err := checkRequestID(req.GetRequestId()); err != nil {
		return err
	}
	if err := checkKey(req.GetKey(), lim); err != nil {
		return err
	}
	return checkPreconditionForm(req.GetPrecondition())
}

// Add adds a delta to a key's value, which must be a decimal integer. A missing key counts as 0, and is created with the
// request's TTL. An existing key keeps its lease. Add returns the same errors as Put, and also ErrNotANumber and
// ErrNumberOverflow.
func (t *Transaction) Add(req *flotillav1.AddRequest) (*flotillav1.AddResponse, error) {
	if err := CheckAdd(req, HardLimits); err != nil {
		return nil, err
	}
	if err := checkFence(t.hooks, req.GetFence()); err != nil {
		return nil, err
	}

	before, err := lookup(&t.set, req.GetKey(), t.view().revision)
	if err != nil {
		return nil, err
	}
	t.meter.read(req.GetKey(), before.Value)
	if err := checkPrecondition(req.GetPrecondition(), before); err != nil {
		return nil, err
	}

	number, err := before.number()
	if err != nil {
		return nil, err
	}
	sum := number + req.GetDelta()
	if (sum > number) != (req.GetDelta() > 0) {
		return nil, ErrNumberOverflow
	}

	put := &flotillav1.PutRequest{Key: req.GetKey(), Value: strconv.AppendInt(nil, sum, 10), IgnoreLease: before.exists}
	if !before.exists {
		put.Ttl = req.GetTtl()
	}
	done, err := t.put(put)
	if err != nil {
		return nil, err
	}
	return &flotillav1.AddResponse{Revision: done.GetRevision(), Value: sum}, nil
}

// number returns a key's value as a counter, or ErrNotANumber. A missing key counts as 0.
func (c current) number() (int64, error) {
	if !c.exists {
		return 0, nil
	}
	number, err := strconv.ParseInt(string(c.Value), 10, 64)
	if err != nil {
		return 0, ErrNotANumber
	}
	return number, nil
}
