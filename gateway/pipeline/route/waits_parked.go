package route

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// admitParked admits a polling write that waits on the stream. Its caller may have to repeat it, so it needs a request ID.
func (w *Waits) admitParked(op *procedure.Op, req Request) (admitted, error) {
	if level := w.exec.router.cfg.Level(); level < machine.LevelParking {
		return admitted{}, &shards.LevelError{Needs: machine.LevelParking, Has: level}
	}
	a, err := w.exec.admit(w.ctx, op, req, meter.Request{Count: 1, Separate: true})
	if err == nil && a.requestID() == "" {
		return admitted{}, &mvcc.InvalidError{Field: "request_id", Message: "must be set for a receive that waits on a stream"}
	}
	return a, err
}

// beginParked parks a polling write at the leader of its shard.
func (w *Waits) beginParked(wait *openWait) {
	begun, err := w.exec.beginParked(w.ctx, &wait.admitted, time.Now(), wait.span, func(response *internalv1.CallAnswer, err error) {
		if response.GetOfParked() {
			go w.finishParked(wait, response, nil) // result callbacks must not block on the catalog
		} else {
			w.finishParked(wait, response, err)
		}
	})
	if err != nil {
		w.finishParked(wait, nil, err)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	wait.parked = begun
}

// finishParked ends the wait of a polling write. Unlike other waits, it has a result even if the client has canceled it.
func (w *Waits) finishParked(wait *openWait, encoded *internalv1.CallAnswer, err error) {
	defer wait.finishSpan(nil, err)
	if !w.end(wait) { // the stream has ended
		if encoded.GetOfParked() {
			w.exec.undo(w.ctx, &wait.admitted, encoded)
		}
		return
	}
	var packed *anypb.Any
	switch {
	case encoded.GetOfParked():
		var response proto.Message
		if response, err = w.exec.handOver(w.ctx, &wait.admitted, encoded, true); err == nil {
			packed, err = anypb.New(response)
		}
	case err == nil && !encoded.GetWithheld():
		packed = wait.op.Packed(nil)
	}
	if !encoded.GetOfParked() {
		w.exec.track(w.ctx, &wait.admitted, nil, meter.Cost{}, err, shards.Now())
	}
	w.emit(wait.id, packed, false, err)
}
