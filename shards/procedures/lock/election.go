package lock

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

func campaign(tx procedure.Tx, req *flotillav1.CampaignRequest) (*flotillav1.CampaignResponse, error) {
	w := wish{
		lease: req.GetLease(), election: true, value: req.GetValue(),
		waits: req.GetLineUp() || waitOf(req) > 0, wait: waitOf(req), process: req.GetProcess(),
	}
	p, err := w.claim(tx, req.GetName(), ErrLed)
	return &flotillav1.CampaignResponse{Token: p.token, Waiting: p.waiting, Ahead: p.ahead}, err
}

// awaitAfterCampaign returns the request that waits for leadership, or nil if the caller does not wait.
func awaitAfterCampaign(req *flotillav1.CampaignRequest, answer *flotillav1.CampaignResponse) proto.Message {
	if !answer.GetWaiting() || req.GetLineUp() {
		return nil
	}
	return &flotillav1.AwaitLeadershipRequest{Namespace: req.GetNamespace(), Name: req.GetName(), Token: answer.GetToken(), Wait: req.GetWait()}
}

// campaignAgain handles a retried campaign request, for example after a disconnect. The candidate keeps its position in the
// wait queue, and its timeout is restarted.
func campaignAgain(tx procedure.Tx, req *flotillav1.CampaignRequest, answer *flotillav1.CampaignResponse) error {
	return waitOn(tx, req.GetName(), answer.GetToken(), waitOf(req), ErrLed)
}

// resignAfter returns the request that removes a candidate from the wait queue when it stops waiting.
func resignAfter(req *flotillav1.CampaignRequest, answer *flotillav1.CampaignResponse) proto.Message {
	return &flotillav1.ResignRequest{
		Namespace: req.GetNamespace(), RequestId: leaveID(answer.GetToken()), Name: req.GetName(), Token: answer.GetToken(),
	}
}

// awaitLeadership waits until a candidate leads. It returns the same response as a campaign that succeeded immediately.
func awaitLeadership(rows procedure.Rows, req *flotillav1.AwaitLeadershipRequest) (answer *flotillav1.CampaignResponse, ready bool, err error) {
	leads, err := holds(rows, req)
	return &flotillav1.CampaignResponse{Token: req.GetToken(), Waiting: !leads}, leads && !req.GetUntilLost(), err
}

func resign(tx procedure.Tx, req *flotillav1.ResignRequest) (*flotillav1.ResignResponse, error) {
	return &flotillav1.ResignResponse{}, release(tx, req.GetName(), req.GetToken(), true)
}

func proclaim(tx procedure.Tx, req *flotillav1.ProclaimRequest) (*flotillav1.ProclaimResponse, error) {
	l := openQueue(tx, req.GetName())
	if err := requireElection(l.LockLine); err != nil {
		return nil, err
	}
	c := validClaim(tx, req.GetName(), req.GetToken())
	if c == nil {
		return nil, ErrNoClaim
	}
	c.Value = req.GetValue()
	l.set(req.GetToken(), c)
	l.turned = c.GetHolds()
	l.settle()
	return &flotillav1.ProclaimResponse{}, nil
}

// leader returns the current leader of an election. It reports the response as ready if the election's version differs from
// the version that the caller knows. Otherwise, the caller keeps waiting.
func leader(rows procedure.Rows, req *flotillav1.LeaderRequest) (answer *flotillav1.LeaderResponse, ready bool, err error) {
	l := readQueue(rows, req.GetName())
	if err := requireElection(l); err != nil {
		return nil, false, err
	}
	ready = req.KnownVersion == nil || req.GetKnownVersion() != l.GetVersion()
	answer = &flotillav1.LeaderResponse{Version: l.GetVersion()}
	if l == nil {
		return answer, ready, nil
	}
	c := readClaim(rows, req.GetName(), l.GetFirst())
	answer.Leader = &flotillav1.Leadership{Token: l.GetFirst(), Lease: c.GetLease(), Value: c.GetValue(), Since: procedure.Time(c.GetSinceMs())}
	return answer, ready, nil
}

// requireElection returns an error if the name is in use by a lock rather than by an election. It accepts a name that is not in
// use.
func requireElection(l *internalv1.LockLine) error {
	if l.GetFirst() != 0 && !l.GetElection() {
		return differs(l)
	}
	return nil
}
