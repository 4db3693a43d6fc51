package determinism

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// request generates a random request. It need not be valid, because client.admit filters requests as a gateway does.
type request = func(client) proto.Message

// features groups the request generators by feature, so that the requests in a group affect each other. A request that is listed twice is
// chosen twice as often.
var features = [][]request{
	{put, put, put, put, deleteKeys},
	{put, put, put, extendTTL, extendTTL, deleteKeys, send, send, ack, acquire, release, keepAlive, revoke, txn},
	{put, put, put, put, put, add, deleteKeys, deleteKeys, txn, revoke},
	{put, put, put, add, deleteKeys, txn, txn, compact, grant, keepAlive, revoke},
	{acquire, acquire, acquire, release, forceRelease, campaign, campaign, proclaim, resign, grant, grant, revoke, txn},
	{setQueue, send, send, send, receive, receive, receive, ack, nack, nack, extend, resumeGroup, grant, revoke, txn},
	{setQueue, setQueue, send, send, send, receive, receive, nack, purge, redrive, redriveOne, cancel, reschedule},
	{setQueue, send, send, send, receive, receive, ack, nack, nack, pauseQueue, unpauseQueue, unpauseQueue, setGroupLimits, purge, redrive},
	{changePush, changePush, syncPush, syncPush, syncPush, send, send, setQueue},
	{putSchedule, putSchedule, pauseSchedule, runSchedule, deleteSchedule, receive, receive, ack, ack, purge, txn},
	{register, register, register, setHealth, deregister, setService, grant, grant, revoke, txn},
	{publish, publish, publish, publish, publish, rollback, rollback, setRollout, endRollout, deleteConfig, txn},
	{setGroup, join, join, join, releasePartitions, releasePartitions, progress, leave, deleteGroup, grant, grant, revoke, txn, txn},
	{rateLimit, rateLimit, rateLimit, guardedTxn, add, add, put, send},
	{changeTrigger, advanceTriggers, advanceTriggers, put, put, put, deleteKeys, txn, compact, revoke, receive, ack},
}

func put(c client) proto.Message {
	req := &flotillav1.PutRequest{Key: c.key(), PrevKv: c.oneIn(4), IgnoreValue: c.oneIn(10), Precondition: c.precondition()}
	if !req.GetIgnoreValue() {
		req.Value = c.value()
	}
	switch c.IntN(8) {
	case 0, 1, 2:
		req.Lease = c.lease()
	case 3, 4, 5:
		req.Ttl = seconds(pick[int64](c, 2, 60, 60, 60))
	case 6:
		req.IgnoreLease = c.oneIn(2)
	}
	return req
}

func add(c client) proto.Message {
	return &flotillav1.AddRequest{Key: c.key(), Delta: c.Int64N(9) - 4, Ttl: rarely(c, 2, c.duration()), Precondition: c.precondition()}
}

func extendTTL(c client) proto.Message {
	if c.node.replica.Level() < 12 {
		return put(c)
	}
	return c.fromText("ExtendTTLRequest", "key: %q %s", c.key(), pick(c, "", "ttl {seconds: 2}", "ttl {seconds: 90}"))
}

func deleteKeys(c client) proto.Message {
	if c.oneIn(3) {
		return &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Range{Range: c.keyRange()}, PrevKv: c.oneIn(3)}
	}
	return &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: c.key()}, PrevKv: c.oneIn(3), Precondition: c.precondition()}
}

func get(c client) proto.Message {
	return &flotillav1.GetRequest{Key: c.key(), Revision: rarely(c, 4, c.revision())}
}

func rangeKeys(c client) proto.Message {
	return &flotillav1.RangeRequest{
		Keys: c.keyRange(), Revision: rarely(c, 4, c.revision()), Limit: c.Uint64N(3), SortTarget: rarely(c, 2, flotillav1.SortTarget(c.IntN(6))),
		Descending: c.oneIn(3), KeysOnly: c.oneIn(3), CountOnly: c.oneIn(6), CountTotal: c.oneIn(3), MaxCreateRevision: rarely(c, 4, c.revision()),
	}
}

func txn(c client) proto.Message {
	operation := func() *flotillav1.TxnOperation {
		parts := []request{put, put, deleteKeys, add, get, rangeKeys, rangeKeys, txn}
		for {
			op := &flotillav1.TxnOperation{}
			if mvcc.Choose(op, pick(c, pick(c, parts, c.feature, c.feature)...)(c)) {
				return op
			}
		}
	}
	return &flotillav1.TxnRequest{Compare: repeat(c.IntN(2), c.comparison), Success: repeat(1+c.IntN(2), operation), Failure: repeat(c.IntN(2), operation)}
}

func compact(c client) proto.Message {
	return &flotillav1.CompactRequest{Revision: c.revision()}
}

func grant(c client) proto.Message {
	return &flotillav1.GrantLeaseRequest{Id: 1 + c.Int64N(4), Ttl: pick(c, c.duration(), seconds(600))}
}

func keepAlive(c client) proto.Message {
	return &flotillav1.KeepAliveRequest{Ids: repeat(1+c.IntN(3), c.lease)}
}

func revoke(c client) proto.Message {
	return &flotillav1.RevokeLeaseRequest{Id: c.lease()}
}

func acquire(c client) proto.Message {
	return &flotillav1.AcquireLockRequest{
		Name: c.name(), Lease: c.lease(), Shared: c.oneIn(4), Permits: rarely[uint32](c, 6, 2), Wait: rarely(c, 2, c.duration()), LineUp: c.oneIn(4),
		Process: rarely(c, 4, &flotillav1.ClientProcess{Host: c.label()}),
	}
}

func release(c client) proto.Message {
	name := c.name()
	return &flotillav1.ReleaseLockRequest{Name: name, Token: c.claim(name)}
}

func forceRelease(c client) proto.Message {
	name := c.name()
	return &flotillav1.ForceReleaseLockRequest{Name: name, Token: rarely(c, 2, c.claim(name))}
}

func campaign(c client) proto.Message {
	return &flotillav1.CampaignRequest{Name: c.name(), Lease: c.lease(), Value: c.value(), Wait: rarely(c, 2, c.duration()), LineUp: c.oneIn(4)}
}

func proclaim(c client) proto.Message {
	name := c.name()
	return &flotillav1.ProclaimRequest{Name: name, Token: c.claim(name), Value: c.value()}
}

func resign(c client) proto.Message {
	name := c.name()
	return &flotillav1.ResignRequest{Name: name, Token: c.claim(name)}
}

func setQueue(c client) proto.Message {
	s := &flotillav1.QueueSettings{
		Visibility: rarely(c, 2, c.duration()), Retention: rarely(c, 2, seconds(60)), Delay: rarely(c, 6, c.duration()), Fifo: c.oneIn(2),
		MessagesMax: rarely[uint64](c, 8, 10), DedupWindow: rarely(c, 2, c.duration()), InFlightMax: rarely[uint32](c, 5, 3),
		DeliveriesPerSecond: rarely(c, 4, 2.0), GroupInFlightMax: rarely[uint32](c, 5, 1), GroupDeliveriesPerSecond: rarely(c, 4, 1.0),
		AttemptTimeout: rarely(c, 5, c.duration()),
	}
	if c.oneIn(2) {
		s.DeliveriesMax, s.DeadLetterQueue, s.Stops = 1+c.Uint32N(2), pick(c, "a0", "b0"), s.GetFifo() && c.oneIn(2)
	}
	return c.withJobFields(&flotillav1.SetQueueRequest{Queue: c.name(), Settings: s, IfVersion: rarely(c, 10, new(uint64)), Notes: rarely(c, 8, &flotillav1.QueueNotes{Notes: c.attributes()})})
}

func send(c client) proto.Message {
	return &flotillav1.SendMessagesRequest{Queue: c.name(), Messages: repeat(1+c.IntN(4)+rarely(c, 150, 300), c.message), Large: c.oneIn(10)}
}

func receive(c client) proto.Message {
	limit := pick[uint32](c, 0, 1, 2, 3, 100)
	return &flotillav1.ReceiveMessagesRequest{
		Queue: c.name(), Limit: limit, Prefetch: rarely(c, 3, min(5, 100-limit)), Visibility: rarely(c, 2, c.duration()), Lease: rarely(c, 3, c.lease()),
		Runs: c.oneIn(4), Dated: c.oneIn(4), SqsRules: c.oneIn(6),
	}
}

func ack(c client) proto.Message {
	name := c.name()
	return c.withJobFields(&flotillav1.AckMessagesRequest{Queue: name, Receipts: c.receipts(name)})
}

func nack(c client) proto.Message {
	name := c.name()
	return &flotillav1.NackMessagesRequest{
		Queue: name, Receipts: c.receipts(name), Delay: rarely(c, 2, c.duration()), Untried: c.oneIn(6), Reason: rarely(c, 3, c.label()), DeadLetter: c.oneIn(6),
		UnlessRetried: c.oneIn(10),
	}
}

func extend(c client) proto.Message {
	name := c.name()
	return c.withJobFields(&flotillav1.ExtendMessagesRequest{Queue: name, Receipts: c.receipts(name), Visibility: c.duration()})
}

func purge(c client) proto.Message {
	return &flotillav1.PurgeQueueRequest{Queue: c.name(), Remove: c.oneIn(2), IfEmpty: c.oneIn(2)}
}

func redrive(c client) proto.Message {
	return &flotillav1.RedriveMessagesRequest{Queue: c.name(), To: pick(c, "", "a0", "b0"), Limit: c.Uint32N(4), Existing: c.oneIn(4), Source: rarely(c, 3, c.name())}
}

func redriveOne(c client) proto.Message {
	name := c.name()
	return &flotillav1.RedriveMessageRequest{Queue: name, Id: c.messageID(name), To: pick(c, "", "a0", "b0")}
}

func resumeGroup(c client) proto.Message {
	return &flotillav1.ResumeGroupRequest{Queue: c.name(), Group: c.label(), Skip: c.oneIn(2)}
}

func pauseQueue(c client) proto.Message {
	return &flotillav1.PauseQueueRequest{Queue: c.name(), Group: rarely(c, 2, new(c.label())), Reason: c.label()}
}

func unpauseQueue(c client) proto.Message {
	return &flotillav1.UnpauseQueueRequest{Queue: c.name(), Group: rarely(c, 2, new(c.label())), IfPause: rarely[uint64](c, 10, 1)}
}

func setGroupLimits(c client) proto.Message {
	return &flotillav1.SetGroupLimitsRequest{
		Queue: c.name(), Group: c.label(), InFlightMax: rarely(c, 2, new(c.Uint32N(3))), DeliveriesPerSecond: rarely(c, 2, new(pick(c, 0, 0.5, 2))),
		IfLimits: rarely(c, 6, &flotillav1.GroupLimits{}),
	}
}

func cancel(c client) proto.Message {
	name := c.name()
	return c.withJobFields(&flotillav1.CancelMessageRequest{Queue: name, Id: c.messageID(name)})
}

func reschedule(c client) proto.Message {
	name := c.name()
	return &flotillav1.RescheduleMessageRequest{Queue: name, Id: c.messageID(name), Delay: rarely(c, 2, c.duration()), At: rarely(c, 3, c.soon())}
}

func changePush(c client) proto.Message {
	settings := &flotillav1.PushSettings{
		Url: "https://example.com/" + c.label(), Timeout: seconds(5), Concurrency: 1 + c.Uint32N(4), RetryPeriod: seconds(60), BackoffMin: seconds(1), BackoffMax: seconds(10),
	}
	if c.node.replica.Level() >= 12 && c.oneIn(8) {
		name := c.name()
		version := as[*internalv1.PushView](c.read(&internalv1.ReadPushRequest{Queue: name})).GetRecord().GetVersion()
		return &internalv1.ChangePushRequest{Queue: name, Change: internalv1.PushChange_PUSH_CHANGE_REENCRYPT, IfVersion: &version, Record: &internalv1.PushTargetRecord{Secret: []byte(c.label())}}
	}
	return &internalv1.ChangePushRequest{
		Queue: c.name(), Change: internalv1.PushChange(1 + c.IntN(6)), Generated: c.oneIn(2), Paused: c.oneIn(10), OverlapMs: rarely[uint64](c, 2, 5000),
		Record: &internalv1.PushTargetRecord{Settings: settings, Secret: []byte(c.label()), Owner: &internalv1.PushOwner{Actor: c.prefix}},
	}
}

func syncPush(c client) proto.Message {
	name := c.name()
	version := as[*internalv1.PushView](c.read(&internalv1.ReadPushRequest{Queue: name})).GetRecord().GetVersion()
	req := &internalv1.SyncPushRequest{
		Queue: name, Extend: rarely(c, 4, c.receipts(name)), Limit: c.Uint32N(5), WeightMax: 1000, KnownVersion: version, Revoked: c.oneIn(40),
	}
	for _, receipt := range c.receipts(name) {
		attempt := &flotillav1.PushAttempt{Outcome: flotillav1.PushOutcome(1 + c.IntN(8)), StartedAt: timestamppb.New(c.now()), Duration: seconds(1)}
		req.Results = append(req.Results, &internalv1.PushResult{Receipt: receipt, Attempt: attempt, DelayMs: rarely[uint64](c, 3, 2000), Version: version})
	}
	return req
}

func putSchedule(c client) proto.Message {
	s := &flotillav1.Schedule{
		Name: c.name(), Queue: c.name(), Body: []byte(c.label()), Attributes: c.attributes(), Group: rarely(c, 2, c.label()), Overlap: flotillav1.Overlap(c.IntN(4)),
		CatchUp: rarely(c, 2, new(c.Uint32N(5))), Jitter: rarely(c, 5, seconds(1)), EndsAt: rarely(c, 4, c.soon()), Paused: c.oneIn(10),
	}
	switch c.IntN(4) {
	case 0:
		s.When = &flotillav1.Schedule_Cron{Cron: "* * * * *"}
	case 1:
		s.When = &flotillav1.Schedule_At{At: c.soon()}
	default:
		s.When = &flotillav1.Schedule_Every{Every: c.duration()}
	}
	return &flotillav1.PutScheduleRequest{Schedule: s}
}

func pauseSchedule(c client) proto.Message {
	return &flotillav1.PauseScheduleRequest{Name: c.name(), Resume: c.oneIn(2)}
}

func runSchedule(c client) proto.Message {
	return &flotillav1.RunScheduleRequest{Name: c.name()}
}

func deleteSchedule(c client) proto.Message {
	return &flotillav1.DeleteScheduleRequest{Name: c.name()}
}

func register(c client) proto.Message {
	return &flotillav1.RegisterInstanceRequest{
		Instance: &flotillav1.Instance{Service: c.name(), Id: c.label(), Address: "192.0.2.1", Port: 80, Metadata: c.attributes()},
		Lease:    c.lease(), Token: rarely(c, 6, c.instance().GetToken()), FormerToken: rarely(c, 6, c.instance().GetToken()),
	}
}

func setHealth(c client) proto.Message {
	i := c.instance()
	return &flotillav1.SetHealthRequest{Service: i.GetService(), Id: i.GetId(), Token: i.GetToken(), Health: flotillav1.Health(1 + c.IntN(3)), Note: c.label()}
}

func deregister(c client) proto.Message {
	i := c.instance()
	return &flotillav1.DeregisterInstanceRequest{Service: i.GetService(), Id: i.GetId(), Token: rarely(c, 2, i.GetToken())}
}

func setService(c client) proto.Message {
	return &flotillav1.SetServiceRequest{Service: c.name(), Settings: &flotillav1.ServiceSettings{KeepPercent: pick[uint32](c, 0, 30, 60), KeepFor: rarely(c, 2, seconds(60))}}
}

func publish(c client) proto.Message {
	name := c.name()
	return &flotillav1.PublishConfigRequest{
		Name: name, Body: fmt.Appendf(nil, `{"a":%q}`, c.value()), ContentType: "application/json", Schema: rarely(c, 8, new(`{"type":"object"}`)),
		ExpectedVersion: rarely(c, 8, new(c.Uint64N(3))), Rollout: rarely(c, 2, &flotillav1.Rollout{Percent: new(10.0), Labels: c.attributes()}),
		ReplacesRollout: rarely(c, 2, c.rolloutVersion(name)), Promote: c.oneIn(8),
	}
}

func rollback(c client) proto.Message {
	name := c.name()
	oldest := as[*flotillav1.GetConfigResponse](c.read(&flotillav1.GetConfigRequest{Name: name})).GetOldestVersion()
	return &flotillav1.RollbackConfigRequest{Name: name, Version: rarely(c, 2, oldest), ReplacesRollout: c.rolloutVersion(name), Promote: c.oneIn(8)}
}

func setRollout(c client) proto.Message {
	name := c.name()
	return &flotillav1.SetRolloutRequest{Name: name, Rollout: &flotillav1.Rollout{Version: c.rolloutVersion(name), Percent: new(50.0)}}
}

func endRollout(c client) proto.Message {
	name := c.name()
	return &flotillav1.EndRolloutRequest{Name: name, Version: c.rolloutVersion(name), Promote: c.oneIn(2)}
}

func deleteConfig(c client) proto.Message {
	return &flotillav1.DeleteConfigRequest{Name: c.name()}
}

func setGroup(c client) proto.Message {
	return &flotillav1.SetWorkGroupRequest{Name: c.name(), Settings: &flotillav1.WorkGroupSettings{
		Partitions: pick[uint32](c, 4, 4, 4, 30), Grace: c.duration(), ProgressWithin: rarely(c, 2, c.duration()),
	}}
}

func join(c client) proto.Message {
	name := c.name()
	return &flotillav1.JoinWorkGroupRequest{Name: name, Worker: c.label(), Lease: c.lease(), Partitions: rarely[uint32](c, 2, 4), FormerToken: rarely(c, 5, c.worker(name).GetToken())}
}

func releasePartitions(c client) proto.Message {
	name := c.name()
	w := c.worker(name)
	return &flotillav1.ReleasePartitionsRequest{Name: name, Token: w.GetToken(), PartitionTokens: []uint64{pick(c, w.GetPartitions()...).GetToken()}}
}

func progress(c client) proto.Message {
	name := c.name()
	return &flotillav1.ReportProgressRequest{Name: name, Token: c.worker(name).GetToken(), ProgressWithin: rarely(c, 3, c.duration())}
}

func leave(c client) proto.Message {
	name := c.name()
	return &flotillav1.LeaveWorkGroupRequest{Name: name, Token: c.worker(name).GetToken(), ForGood: c.oneIn(3)}
}

func deleteGroup(c client) proto.Message {
	return &flotillav1.DeleteWorkGroupRequest{Name: c.name()}
}

func (c client) precondition() *flotillav1.Precondition {
	if !c.oneIn(6) {
		return nil
	}
	return pick(c, &flotillav1.Precondition{MustExist: true}, &flotillav1.Precondition{MustNotExist: true}, &flotillav1.Precondition{ModRevision: new(c.revision())})
}

func (c client) comparison() *flotillav1.Compare {
	compare := pick(c, []*flotillav1.Compare{
		{Target: &flotillav1.Compare_Value{Value: []byte("1")}},
		{Target: &flotillav1.Compare_Version{Version: c.Uint64N(3)}},
		{Target: &flotillav1.Compare_CreateRevision{}},
		{Target: &flotillav1.Compare_ModRevision{ModRevision: c.revision()}},
		{Target: &flotillav1.Compare_Lease{Lease: 1}},
	}...)
	compare.Relation, compare.Subject = flotillav1.Compare_Relation(1+c.IntN(4)), &flotillav1.Compare_Key{Key: c.key()}
	if c.oneIn(3) {
		compare.Subject = &flotillav1.Compare_Range{Range: c.keyRange()}
	}
	return compare
}

func (c client) message() *flotillav1.NewMessage {
	m := &flotillav1.NewMessage{
		Body: c.value(), Attributes: c.attributes(), Priority: rarely[uint32](c, 8, 5), Group: pick(c, "", "x", "x", "y", "z"), DedupId: rarely(c, 6, c.label()),
	}
	switch c.IntN(10) {
	case 0, 1:
		m.Delay = c.duration()
	case 2:
		m.At = c.soon()
	case 3:
		m.AfterLease = c.lease()
	case 4:
		m.UniqueKey, m.UniqueUntil = c.label(), flotillav1.UniqueUntil(1+c.IntN(2))
	}
	c.withJobFields(m)
	return m
}

// attributes returns either no attributes or several, to expose any dependency on map iteration order.
func (c client) attributes() map[string]string {
	return rarely(c, 4, map[string]string{"x": "1", "y": "2", "z": "3"})
}
