package workgroup

import (
	"cmp"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// These are the kinds of timers. A timer's name is its kind, followed by a name in the format of workerName.
const (
	timerAway     = 1 // ends an absent worker's grace period; its name has the worker's number instead of a token
	timerProgress = 2
	timerExpired  = 3 // opens the group, which removes its expired workers
)

func awayTimer(group string, worker uint32) []byte {
	return procedure.NumberedKey(timerAway, group, uint64(worker), 0)
}

func progressTimer(group string, token uint64) []byte {
	return procedure.NumberedKey(timerProgress, group, token, 0)
}

func wake(tx procedure.Tx, timer []byte) {
	name, which, _ := procedure.SplitNumbered(timer[1:])
	g := open(tx, name)
	if g == nil || timer[0] == timerExpired {
		return
	}
	if timer[0] == timerProgress {
		g.wakeProgress(which)
		return
	}
	w := g.worker(uint32(which))
	if w == nil || w.GetAwayUntilMs() == 0 || w.GetAwayUntilMs() > tx.ClockMS() {
		return
	}
	g.takeAll(w, true)
	g.remove(w)
	g.settle()
}

// A progress timeout is not enforced until the worker knows about it. The worker learns the timeout when it joins, and each of
// its progress reports states the timeout that it currently knows. The worker's progress row stores that value. If it differs
// from the group's setting, the longer of the two applies.

// recordSettings stores the progress timeout that a new worker is told when it joins, if the group has such a timeout.
func (g *group) recordSettings(token uint64) {
	if within := g.progressWithin(); within != 0 {
		g.expect(token, &internalv1.WorkGroupProgress{WithinMs: within})
	}
}

// progressWithin returns the time in milliseconds within which each worker must report progress. It returns 0 if the group does
// not require progress reports.
func (g *group) progressWithin() uint64 {
	return uint64(g.GetSettings().GetProgressWithin().AsDuration().Milliseconds())
}

// expectProgress starts a worker's progress timeout, if the worker has been told about the timeout.
func (g *group) expectProgress(token uint64) {
	progress := progressOf(g.tx, g.name, token)
	if progress.GetWithinMs() == 0 {
		return
	}
	progress.UntilMs = g.tx.ClockMS() + max(progress.GetWithinMs(), g.progressWithin())
	g.tx.WakeAt(progress.GetUntilMs(), progressTimer(g.name, token))
	g.expect(token, progress)
}

func (g *group) expect(token uint64, progress *internalv1.WorkGroupProgress) {
	procedure.WriteRow(g.tx, progressKey(g.name, token), progress)
}

// report extends a worker's progress deadline. It leaves an existing timer alone, because the timer rereads the deadline when
// it fires. A report therefore writes only one row.
func report(tx procedure.Tx, req *flotillav1.ReportProgressRequest) (*flotillav1.ReportProgressResponse, error) {
	answer := &flotillav1.ReportProgressResponse{}
	if _, next := withToken(readState(tx, req.GetName()), req.GetToken()); next && !expired(tx, req.GetName(), req.GetToken()) {
		return answer, nil // a waiting successor has no progress deadline yet
	}
	g, w, err := openWorker(tx, req.GetName(), req.GetToken())
	if err != nil {
		return nil, err
	}
	within := g.progressWithin()
	progress := progressOf(tx, g.name, w.GetToken())
	if within == 0 {
		return answer, nil
	}
	isNew := progress.GetWithinMs() == 0
	progress.WithinMs = cmp.Or(uint64(req.GetProgressWithin().AsDuration().Milliseconds()), within)
	progress.UntilMs = tx.ClockMS() + max(progress.GetWithinMs(), within)
	if isNew {
		tx.WakeAt(progress.GetUntilMs(), progressTimer(g.name, w.GetToken()))
	}
	g.expect(w.GetToken(), progress)
	return answer, nil
}

// progressOf returns a worker's progress row, which holds its timeout and its deadline. The row is empty if the worker has not
// been told about a timeout.
func progressOf(rows procedure.Reader, group string, token uint64) *internalv1.WorkGroupProgress {
	return procedure.OrNew(procedure.ReadRow[internalv1.WorkGroupProgress](rows, progressKey(group, token)))
}

// wakeProgress evicts a worker that has missed its progress deadline.
func (g *group) wakeProgress(token uint64) {
	progress := progressOf(g.tx, g.name, token)
	if progress.GetUntilMs() == 0 {
		return
	}
	if progress.GetUntilMs() > g.tx.ClockMS() {
		g.tx.WakeAt(progress.GetUntilMs(), progressTimer(g.name, token))
		return
	}
	if w, _ := withToken(g.WorkGroupState, token); w != nil {
		g.tx.DetachFromLease(w.GetLease(), workerName(g.name, token))
		g.end(w, false, true)
	}
}

// notifyAll marks all assignments as changed, so that the workers learn the new settings.
func (g *group) notifyAll() {
	for _, w := range g.GetWorkers() {
		g.turned[w.GetNumber()] = true
		for _, token := range []uint64{w.GetToken(), w.GetNextToken()} {
			if token != 0 && g.progressWithin() == 0 {
				g.tx.DeleteRow(progressKey(g.name, token))
			}
		}
	}
}
