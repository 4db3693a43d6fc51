package conformance

import (
	"cmp"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

// withFates returns a copy of the client reports in which every write whose response was lost has a known outcome (fate). The outcomes
// are inferred from the changes that the server committed. This keeps validation fast: each unknown outcome doubles the validators'
// search space, and a minute of kills and pauses produces hundreds.
//
// Resolving outcomes cannot hide a violation. The validators assume that such a write happened at any time after its call, or never, and
// withFates only removes some of those possibilities.
func withFates(reports []report.ClientReport, changes []model.EtcdRequest) []report.ClientReport {
	told := make([]report.ClientReport, len(reports))
	var requests []porcupine.Operation
	var lost, compactions []*porcupine.Operation
	for i, r := range reports {
		r.KeyValue = slices.Clone(r.KeyValue)
		told[i] = r
		requests = append(requests, r.KeyValue...)
		for j := range r.KeyValue {
			operation := &r.KeyValue[j]
			if requestOf(operation).Type == model.Compact {
				compactions = append(compactions, operation)
			} else if isLost(operation) {
				lost = append(lost, operation)
			}
		}
	}
	// A lease can be revoked only once, so match revocations before deletions with the same effect. Other identical requests are
	// indistinguishable, so match them in call order.
	slices.SortStableFunc(lost, func(a, b *porcupine.Operation) int {
		ends := func(o *porcupine.Operation) int {
			if requestOf(o).Type == model.LeaseRevoke {
				return 0
			}
			return 1
		}
		return cmp.Or(cmp.Compare(ends(a), ends(b)), cmp.Compare(a.Call, b.Call))
	})
	tellChanges(requests, lost, changes)
	tellCompactions(compactions)
	for i := range told {
		// The remaining writes without a response had no visible effect.
		told[i].KeyValue = slices.DeleteFunc(told[i].KeyValue, func(o porcupine.Operation) bool { return isLost(&o) })
	}
	callInOrder(told)
	return told
}

func requestOf(o *porcupine.Operation) model.EtcdRequest {
	request, _ := o.Input.(model.EtcdRequest)
	return request
}

func answerOf(o *porcupine.Operation) model.MaybeEtcdResponse {
	answer, _ := o.Output.(model.MaybeEtcdResponse)
	return answer
}

// isLost reports whether an operation is a write without a response. Failed reads do not affect validation.
func isLost(o *porcupine.Operation) bool {
	request := requestOf(o)
	return answerOf(o).Error != "" && !request.IsRead()
}

// tellChanges finds the committed changes that no acknowledged request explains. For each change, it looks for a matching request among
// those whose responses were lost, and marks that request as persisted.
func tellChanges(requests []porcupine.Operation, lost []*porcupine.Operation, changes []model.EtcdRequest) {
	answered, last := make(map[int64][]*porcupine.Operation), int64(0)
	for i := range requests {
		if revision := answerOf(&requests[i]).Revision; revision > 0 {
			answered[revision] = append(answered[revision], &requests[i])
			last = max(last, revision)
		}
	}
	// Each revision must have been committed before the first response that reports that revision or a later one.
	there, first := make([]int64, last+1), int64(math.MaxInt64)
	for revision := last; revision > 0; revision-- {
		for _, operation := range answered[revision] {
			first = min(first, operation.Return)
		}
		there[revision] = first
	}
	used := make(map[int64]int) // for each lease, the last change that attaches a key to it
	for i, change := range changes {
		requests = append(requests, porcupine.Operation{Input: change})
		if change.Type == model.Txn {
			for _, operation := range change.Txn.OperationsOnSuccess {
				used[operation.Put.LeaseID] = i
			}
		}
	}

	state, _ := model.DeterministicModel(model.ModelKeys(requests)).Init().(model.EtcdState)
	for i, change := range changes {
		before := state
		state, _ = before.Step(change)
		revision := state.Revision
		if revision == before.Revision {
			continue
		}
		if revision > last {
			return
		}
		made := func(o *porcupine.Operation) bool {
			request := requestOf(o)
			if o.Call >= there[revision] || request.Type == model.LeaseRevoke && used[request.LeaseRevoke.LeaseID] > i {
				return false
			}
			after, answer := before.Step(request)
			return sameKeys(after, state) && (isLost(o) || model.Match(answer, answerOf(o)))
		}
		if slices.ContainsFunc(answered[revision], made) {
			continue
		}
		// If no request matches, the validators report an unexplained change.
		if j := slices.IndexFunc(lost, made); j >= 0 {
			lost[j].Output = model.MaybeEtcdResponse{Persisted: true, PersistedRevision: revision}
			lost[j].Return = there[revision]
			lost = slices.Delete(lost, j, j+1)
		}
	}
}

// callInOrder delays each request's recorded start time until all requests that returned a lower revision have started. This is safe,
// because the request took effect after those requests. The validators would otherwise have to search for this order, which is slow when
// a paused node makes many calls overlap.
func callInOrder(reports []report.ClientReport) {
	var saw []*porcupine.Operation
	revision := func(o *porcupine.Operation) int64 { return max(answerOf(o).Revision, answerOf(o).PersistedRevision) }
	for _, r := range reports {
		for i := range r.KeyValue {
			if revision(&r.KeyValue[i]) > 0 {
				saw = append(saw, &r.KeyValue[i])
			}
		}
	}
	slices.SortFunc(saw, func(a, b *porcupine.Operation) int { return cmp.Compare(revision(a), revision(b)) })
	var earlier, latest int64 // the latest start times before this revision, and including it
	for i, o := range saw {
		if i > 0 && revision(saw[i-1]) < revision(o) {
			earlier = latest
		}
		latest = max(latest, o.Call)
		if earlier+1 < o.Return { // otherwise it saw a future revision, which the validators must reject
			o.Call = max(o.Call, earlier+1)
		}
	}
}

// sameKeys compares two states, ignoring leases without keys.
func sameKeys(a, b model.EtcdState) bool {
	return a.Revision == b.Revision && slices.EqualFunc(a.KeyValues, b.KeyValues, func(a, b *model.ValueRevision) bool {
		return a == b || a != nil && b != nil && *a == *b
	})
}

// tellCompactions resolves compactions whose responses were lost. It marks such a compaction as persisted if nothing else explains why
// another compaction failed with ErrCompacted. That error is the only evidence available, because failed reads of old revisions are not
// validated.
func tellCompactions(compactions []*porcupine.Operation) {
	slices.SortFunc(compactions, func(a, b *porcupine.Operation) int {
		return cmp.Compare(requestOf(a).Compact.Revision, requestOf(b).Compact.Revision)
	})
	for _, refused := range compactions {
		if answerOf(refused).ClientError != mvcc.ErrCompacted.Error() {
			continue
		}
		reason := func(lost bool) func(*porcupine.Operation) bool {
			return func(o *porcupine.Operation) bool {
				return isLost(o) == lost && answerOf(o).ClientError == "" && o.Call < refused.Return &&
					requestOf(o).Compact.Revision >= requestOf(refused).Compact.Revision
			}
		}
		if slices.ContainsFunc(compactions, reason(false)) {
			continue
		}
		if i := slices.IndexFunc(compactions, reason(true)); i >= 0 { // the lowest revision is the least restrictive
			compactions[i].Output = model.MaybeEtcdResponse{Persisted: true}
			compactions[i].Return = refused.Return
		}
	}
}

// TestOutcomeOfAWriteIsInferredIfItsResponseWasLost validates small histories with lost responses. Once the outcomes are resolved, valid
// histories must pass and invalid histories must fail.
func TestOutcomeOfAWriteIsInferredIfItsResponseWasLost(t *testing.T) {
	t.Parallel()
	const gone, happened, lease = -1, 0, 7
	put := func(key, value string) model.EtcdOperation {
		return model.EtcdOperation{Type: model.PutOperation, Put: model.PutOptions{Key: key, Value: model.ToValueOrHash(value)}}
	}
	leased := func(key, value string) model.EtcdOperation {
		operation := put(key, value)
		operation.Put.LeaseID = lease
		return operation
	}
	remove := func(key string) model.EtcdOperation {
		return model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: key}}
	}
	txn := func(operation model.EtcdOperation, conditions ...model.EtcdCondition) model.EtcdRequest {
		return model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{
			Conditions: conditions, OperationsOnSuccess: []model.EtcdOperation{operation},
		}}
	}
	grant := model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: lease}}
	revoke := model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &model.LeaseRevokeRequest{LeaseID: lease}}
	compact := func(revision int64) model.EtcdRequest {
		return model.EtcdRequest{Type: model.Compact, Compact: &model.CompactRequest{Revision: revision}}
	}

	lost := func(request model.EtcdRequest) porcupine.Operation {
		return porcupine.Operation{Input: request, Output: model.MaybeEtcdResponse{Error: "lost"}}
	}
	answered := func(request model.EtcdRequest, response model.EtcdResponse) porcupine.Operation {
		return porcupine.Operation{Input: request, Output: model.MaybeEtcdResponse{EtcdResponse: response}}
	}
	wrote := func(operation model.EtcdOperation, revision int64) porcupine.Operation {
		return answered(txn(operation), model.EtcdResponse{
			Txn: &model.TxnResponse{Results: make([]model.EtcdOperationResult, 1)}, Revision: revision,
		})
	}
	granted := answered(grant, model.EtcdResponse{LeaseGrant: &model.LeaseGrantResponse{}, Revision: 1})
	compacted := func(revision int64) porcupine.Operation {
		return answered(compact(revision), model.EtcdResponse{Compact: &model.CompactResponse{}, Revision: model.RevisionForNonLinearizableResponse})
	}
	refused := func(revision int64) porcupine.Operation {
		return answered(compact(revision), model.EtcdResponse{ClientError: mvcc.ErrCompacted.Error()})
	}
	// readOld reads the key "a" at an old revision. The read function reads the same key at the current revision.
	readOld := func(old, revision int64, found ...model.KeyValue) porcupine.Operation {
		return answered(
			model.EtcdRequest{Type: model.Range, Range: &model.RangeRequest{Start: "a", Revision: old}},
			model.EtcdResponse{Range: &model.RangeResponse{KVs: append([]model.KeyValue{}, found...), Count: int64(len(found))}, Revision: revision},
		)
	}
	read := func(revision int64, found ...model.KeyValue) porcupine.Operation {
		return readOld(0, revision, found...)
	}
	a := func(value string, revision, version int64) model.KeyValue {
		return model.KeyValue{Key: "a", Value: model.ToValueOrHash(value), ModRevision: revision, Version: version}
	}

	for _, tt := range []struct {
		name string
		// changes lists the committed change of each revision, starting at revision 2.
		changes []model.EtcdOperation
		// history lists the requests in call order. Each response arrives before the next call.
		history []porcupine.Operation
		// fates lists the expected outcome of each write whose response was lost, such as the revision that it created.
		fates   []int64
		illegal bool
	}{
		{
			name:    "a put that happened and one that did not",
			changes: []model.EtcdOperation{put("a", "2")},
			history: []porcupine.Operation{lost(txn(put("a", "1"))), lost(txn(put("a", "2"))), read(2, a("2", 2, 1))},
			fates:   []int64{gone, 2},
		},
		{
			name:    "a stale read",
			changes: []model.EtcdOperation{put("a", "1"), put("a", "2")},
			history: []porcupine.Operation{
				lost(txn(put("a", "1"))), lost(txn(put("a", "2"))), read(3, a("2", 3, 2)), read(2, a("1", 2, 1)),
			},
			fates: []int64{2, 3}, illegal: true,
		},
		{
			name:    "a read of what was deleted",
			changes: []model.EtcdOperation{put("a", "1"), remove("a"), put("b", "1")},
			history: []porcupine.Operation{
				wrote(put("a", "1"), 2), lost(txn(remove("a"))), wrote(put("b", "1"), 4), read(4, a("1", 2, 1)),
			},
			fates: []int64{3}, illegal: true,
		},
		{
			name:    "identical deletions",
			changes: []model.EtcdOperation{put("a", "1"), remove("a"), put("a", "2"), remove("a"), put("b", "1")},
			history: []porcupine.Operation{
				wrote(put("a", "1"), 2), lost(txn(remove("a"))), wrote(put("a", "2"), 4),
				lost(txn(remove("a"))), lost(txn(remove("a"))), wrote(put("b", "1"), 6),
			},
			fates: []int64{3, 5, gone},
		},
		{
			name:    "a deletion that found nothing left",
			changes: []model.EtcdOperation{put("a", "1"), remove("a"), put("b", "1")},
			history: []porcupine.Operation{
				wrote(put("a", "1"), 2), lost(txn(remove("a"))), wrote(remove("a"), 3), wrote(put("b", "1"), 4),
			},
			fates: []int64{3},
		},
		{
			name:    "a deletion called after it was seen",
			changes: []model.EtcdOperation{put("a", "1"), remove("a"), put("b", "1")},
			history: []porcupine.Operation{wrote(put("a", "1"), 2), read(3), lost(txn(remove("a"))), wrote(put("b", "1"), 4)},
			fates:   []int64{gone}, illegal: true,
		},
		{
			name:    "conditional deletions",
			changes: []model.EtcdOperation{put("a", "1"), put("a", "2"), remove("a"), put("b", "1")},
			history: []porcupine.Operation{
				wrote(put("a", "1"), 2), lost(txn(remove("a"), model.EtcdCondition{Key: "a", ExpectedRevision: 2})),
				wrote(put("a", "2"), 3), lost(txn(remove("a"), model.EtcdCondition{Key: "a", ExpectedRevision: 3})),
				wrote(put("b", "1"), 5),
			},
			fates: []int64{gone, 4},
		},
		{
			name:    "a lease revocation",
			changes: []model.EtcdOperation{leased("a", "1"), remove("a"), put("b", "1")},
			history: []porcupine.Operation{
				granted, wrote(leased("a", "1"), 2), lost(txn(remove("a"))), lost(revoke), lost(txn(leased("a", "2"))), wrote(put("b", "1"), 4),
			},
			fates: []int64{gone, 3, gone},
		},
		{
			name:    "a lease that is used again",
			changes: []model.EtcdOperation{leased("a", "1"), remove("a"), leased("a", "2"), remove("a"), put("b", "1")},
			history: []porcupine.Operation{
				granted, wrote(leased("a", "1"), 2), lost(revoke), lost(txn(remove("a"))), wrote(leased("a", "2"), 4), wrote(put("b", "1"), 6),
			},
			fates: []int64{5, 3},
		},
		{
			name:    "a put that happened twice",
			changes: []model.EtcdOperation{put("a", "1"), put("a", "1"), put("b", "1")},
			history: []porcupine.Operation{lost(txn(put("a", "1"))), wrote(put("b", "1"), 4)},
			fates:   []int64{2}, illegal: true,
		},
		{
			name:    "a lost compaction explains a rejected compaction",
			changes: []model.EtcdOperation{put("a", "1"), put("a", "2"), put("a", "3")},
			history: []porcupine.Operation{
				wrote(put("a", "1"), 2), wrote(put("a", "2"), 3), wrote(put("a", "3"), 4),
				lost(compact(4)), lost(compact(3)), readOld(2, 4, a("1", 2, 1)), refused(2), lost(compact(4)),
			},
			fates: []int64{gone, happened, gone},
		},
		{
			name:    "a lost compaction without a visible effect",
			changes: []model.EtcdOperation{put("a", "1"), put("a", "2")},
			history: []porcupine.Operation{wrote(put("a", "1"), 2), wrote(put("a", "2"), 3), lost(compact(2)), compacted(3), refused(2)},
			fates:   []int64{gone},
		},
		{
			name:    "a compaction that is rejected without cause",
			changes: []model.EtcdOperation{put("a", "1"), put("a", "2")},
			history: []porcupine.Operation{wrote(put("a", "1"), 2), wrote(put("a", "2"), 3), refused(2), lost(compact(3))},
			fates:   []int64{gone}, illegal: true,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			changes := []model.EtcdRequest{grant}
			for _, operation := range tt.changes {
				changes = append(changes, txn(operation))
			}
			history := append([]porcupine.Operation{read(1)}, tt.history...)
			reports := make([]report.ClientReport, len(history)) // unordered
			want, fates := make(map[int]int64), make(map[int]int64)
			for i, operation := range history {
				operation.ClientId, operation.Call, operation.Return = i, int64(10*i+1), int64(10*i+2)
				reports[len(history)-1-i].KeyValue = []porcupine.Operation{operation}
				if isLost(&operation) {
					want[i], tt.fates, fates[i] = tt.fates[0], tt.fates[1:], gone
				}
			}
			told := withFates(reports, changes)
			for _, r := range told {
				for _, operation := range r.KeyValue {
					if answer := answerOf(&operation); answer.Persisted {
						fates[operation.ClientId] = answer.PersistedRevision
					}
				}
			}
			require.Equal(t, want, fates)
			result := validate.ValidateAndReturnVisualize(zap.NewNop(), validate.Config{}, told, changes, time.Minute)
			if tt.illegal {
				require.ErrorContains(t, result.Error(), "linearization: Failure: illegal")
				return
			}
			require.NoError(t, result.Error())
		})
	}
}

func TestRecordedCallTimesAreAdjustedToRevisionOrder(t *testing.T) {
	t.Parallel()
	saw := func(revision, from, to int64) porcupine.Operation {
		return porcupine.Operation{Call: from, Return: to, Output: model.MaybeEtcdResponse{EtcdResponse: model.EtcdResponse{Revision: revision}}}
	}
	reports := []report.ClientReport{
		{KeyValue: []porcupine.Operation{saw(3, 10, 100), saw(4, 20, 100), saw(4, 30, 35)}},
		{KeyValue: []porcupine.Operation{saw(2, 40, 50), saw(3, 45, 100), saw(-1, 5, 100)}},
	}
	callInOrder(reports)
	require.Equal(t, []report.ClientReport{
		{KeyValue: []porcupine.Operation{saw(3, 41, 100), saw(4, 46, 100), saw(4, 30, 35)}},
		{KeyValue: []porcupine.Operation{saw(2, 40, 50), saw(3, 45, 100), saw(-1, 5, 100)}},
	}, reports)
}
