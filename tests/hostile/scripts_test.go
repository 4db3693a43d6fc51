package hostile

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A script lists the requests of a feature in an order in which each can succeed.
type script struct {
	name  string
	steps []step
	// required is the number of steps at the start that a tactic may not omit.
	required int
	// wait is a request that blocks until the steps change something. Scripts without one are observed by watches.
	wait step
}

type (
	step    = func(p *player) request
	request = proto.Message
)

const (
	operationsMax = 128
	batchMax      = 1000
	messageMax    = 256 << 10
)

var scripts = []script{
	{name: "keys", required: 1, steps: []step{
		func(p *player) request { return txn(p, func(i int) *v1.TxnOperation { return putOperation(p.put(i)) }) },
		func(p *player) request { return p.put(0) },
		func(p *player) request { return &v1.AddRequest{Key: append(p.key(0)[:10:10], '+'), Delta: 1} },
		func(p *player) request { return &v1.GetRequest{Key: p.key(0)} },
		func(p *player) request {
			return &v1.RangeRequest{Keys: p.keys(), CountTotal: true, SortTarget: v1.SortTarget_SORT_TARGET_VALUE}
		},
		func(p *player) request {
			return txn(p, func(int) *v1.TxnOperation {
				return &v1.TxnOperation{Operation: &v1.TxnOperation_Range{Range: &v1.RangeRequest{Keys: p.keys()}}}
			})
		},
		func(p *player) request {
			return &v1.BatchRequest{Operations: many(p, batchMax, func(i int) *v1.Operation {
				return &v1.Operation{Id: uint64(i), Operation: &v1.Operation_Range{Range: &v1.RangeRequest{Namespace: p.namespace, Keys: p.keys()}}}
			})}
		},
		func(p *player) request {
			return &v1.DeleteRequest{Target: &v1.DeleteRequest_Range{Range: p.keys()}, PrevKv: p.aligned}
		},
		func(p *player) request { return &v1.CompactRequest{Revision: p.revision} },
	}},
	{name: "ttls", required: 1, steps: []step{
		func(p *player) request {
			return txn(p, func(i int) *v1.TxnOperation {
				put := p.put(i)
				put.Ttl = p.duration()
				return putOperation(put)
			})
		},
		func(p *player) request { return &v1.ExtendTTLRequest{Key: p.key(0), Ttl: p.duration()} },
		func(p *player) request { return &v1.GetWithTTLRequest{Key: p.key(0)} },
		func(p *player) request {
			return txn(p, func(i int) *v1.TxnOperation {
				return putOperation(&v1.PutRequest{Key: p.key(i), IgnoreValue: true, Ttl: p.duration()})
			})
		},
		deleteKeys,
	}},
	{name: "leases", required: 2, steps: []step{
		grant,
		func(p *player) request {
			return txn(p, func(i int) *v1.TxnOperation {
				put := p.put(i)
				put.Lease = p.lease
				return putOperation(put)
			})
		},
		func(p *player) request { return &v1.KeepAliveRequest{Ids: p.leases} },
		func(p *player) request { return &v1.GetLeaseRequest{Id: p.lease, Keys: true} },
		func(*player) request { return &v1.ListLeasesRequest{} },
		revoke,
	}},
	{name: "triggers", required: 2, steps: []step{
		func(p *player) request {
			return &v1.SetTriggerRequest{Name: p.label(0, 100), Settings: &v1.TriggerSettings{Prefix: p.keys().GetPrefix(), Queue: p.name(), IncludeValues: true}}
		},
		func(p *player) request { return txn(p, func(i int) *v1.TxnOperation { return putOperation(p.put(i)) }) },
		func(p *player) request { return &v1.PauseTriggerRequest{Name: p.label(0, 100)} },
		deleteKeys,
		func(p *player) request { return &v1.CompactRequest{Revision: p.revision} },
		func(p *player) request { return &v1.ResumeTriggerRequest{Name: p.label(0, 100)} },
		func(p *player) request { return &v1.GetTriggerRequest{Name: p.label(0, 100)} },
		func(*player) request { return &v1.ListTriggersRequest{} },
		func(p *player) request { return &v1.DeleteTriggerRequest{Name: p.label(0, 100)} },
	}},
	{name: "locks", required: 2, wait: awaitLeader, steps: []step{
		grant,
		func(p *player) request {
			return &v1.CampaignRequest{Name: p.name(), Lease: p.lease, Value: p.value(4096), LineUp: true}
		},
		func(p *player) request { return &v1.AwaitLeadershipRequest{Name: p.name(), Token: p.token} },
		func(p *player) request {
			return &v1.ProclaimRequest{Name: p.name(), Token: p.token, Value: p.value(4096)}
		},
		func(p *player) request { return &v1.LeaderRequest{Name: p.name()} },
		func(p *player) request { return &v1.ResignRequest{Name: p.name(), Token: p.token} },
		func(p *player) request {
			return &v1.AcquireLockRequest{Name: p.label(0, 1024), Lease: p.lease, LineUp: true}
		},
		func(p *player) request { return &v1.AwaitLockRequest{Name: p.label(0, 1024), Token: p.token} },
		func(p *player) request { return &v1.GetLockRequest{Name: p.label(0, 1024)} },
		func(*player) request { return &v1.ListLocksRequest{Limit: batchMax} },
		func(p *player) request { return &v1.ReleaseLockRequest{Name: p.label(0, 1024), Token: p.token} },
		func(p *player) request {
			return &v1.AcquireLockRequest{Name: p.name(), Lease: p.lease, Shared: true, LineUp: true}
		},
		func(p *player) request { return &v1.ForceReleaseLockRequest{Name: p.name()} },
		revoke,
	}},
	{name: "queues", required: 3, wait: awaitMessages, steps: []step{
		grant,
		func(p *player) request {
			return &v1.SetQueueRequest{Queue: p.name(), Settings: &v1.QueueSettings{
				Visibility: p.duration(), DeliveriesMax: 3, DeadLetterQueue: p.name() + "-dead", JobRetention: durationpb.New(time.Hour),
				AttemptTimeout: durationpb.New(max(p.delay, time.Second)),
			}}
		},
		func(p *player) request { return send(p, func(*v1.NewMessage) {}) },
		func(p *player) request { return &v1.AwaitMessagesRequest{Queue: p.name()} },
		func(p *player) request { return &v1.PeekMessagesRequest{Queue: p.name(), Limit: 100} },
		receive,
		func(p *player) request {
			return &v1.ExtendMessagesRequest{Queue: p.name(), Receipts: p.receipts, Visibility: p.duration()}
		},
		func(p *player) request {
			return &v1.NackMessagesRequest{Queue: p.name(), Receipts: p.receipts, Reason: string(p.value(1024)), DeadLetter: true}
		},
		func(p *player) request { return &v1.RedriveMessageRequest{Queue: p.name() + "-dead", Id: p.id} },
		func(p *player) request {
			return &v1.RedriveMessagesRequest{Queue: p.name() + "-dead", Source: p.name(), Limit: uint32(1 + p.count/2%batchMax)}
		},
		func(p *player) request { return &v1.RedriveMessagesRequest{Queue: p.name() + "-dead"} },
		receive,
		func(p *player) request {
			return &v1.AckMessagesRequest{Queue: p.name(), Receipts: p.receipts, Results: slices.Repeat([][]byte{p.value(16 << 10)}, len(p.receipts))}
		},
		func(p *player) request { return &v1.GetJobRequest{Queue: p.name(), Id: p.id} },
		func(p *player) request {
			return &v1.ListJobsRequest{Queue: p.name(), State: v1.JobState_JOB_STATE_DONE}
		},
		func(p *player) request { return &v1.GetQueueRequest{Queue: p.name()} },
		func(*player) request { return &v1.ListQueuesRequest{} },
		revoke,
	}},
	{name: "delays", required: 1, wait: awaitMessages, steps: []step{
		func(p *player) request {
			return send(p, func(m *v1.NewMessage) { m.At, m.DedupId = p.dueTime(), p.label(p.random.Int(), 128) })
		},
		func(p *player) request { return &v1.GetMessageRequest{Queue: p.name(), Id: p.id} },
		func(p *player) request {
			return &v1.RescheduleMessageRequest{Queue: p.name(), Id: p.id, At: p.dueTime()}
		},
		func(p *player) request { return &v1.CancelMessageRequest{Queue: p.name(), Id: p.id} },
		func(p *player) request { return &v1.PurgeQueueRequest{Queue: p.name()} },
	}},
	{name: "groups", required: 3, wait: awaitMessages, steps: []step{
		grant,
		func(p *player) request {
			return &v1.SetQueueRequest{Queue: p.name(), Settings: &v1.QueueSettings{Visibility: p.duration(), Fifo: true, Stops: true, DeliveriesMax: 1, DeadLetterQueue: p.name() + "-dead"}}
		},
		func(p *player) request { return send(p, func(m *v1.NewMessage) { m.Group = p.label(0, 128) }) },
		receive,
		func(p *player) request { return &v1.NackMessagesRequest{Queue: p.name(), Receipts: p.receipts} },
		func(p *player) request { return &v1.ResumeGroupRequest{Queue: p.name(), Group: p.label(0, 128)} },
		revoke,
	}},
	{name: "pauses", required: 1, wait: awaitMessages, steps: []step{
		func(p *player) request {
			return send(p, func(m *v1.NewMessage) {
				m.Group, m.Priority = p.label(p.random.IntN(p.count), 128), p.random.Uint32N(10)
			})
		},
		func(p *player) request { return &v1.PauseQueueRequest{Queue: p.name(), Reason: string(p.value(1024))} },
		func(p *player) request {
			return &v1.PauseQueueRequest{Queue: p.name(), Group: new(p.label(0, 128)), Reason: string(p.value(1024))}
		},
		func(p *player) request {
			return &v1.SetGroupLimitsRequest{Queue: p.name(), Group: p.label(1, 128), InFlightMax: new(uint32(1)), DeliveriesPerSecond: new(1.0)}
		},
		func(p *player) request { return &v1.ListGroupsRequest{Queue: p.name(), Limit: 100} },
		func(p *player) request { return &v1.ListGroupsRequest{Queue: p.name(), Limit: 100, Overridden: true} },
		func(p *player) request { return &v1.UnpauseQueueRequest{Queue: p.name()} },
		func(p *player) request { return &v1.UnpauseQueueRequest{Queue: p.name(), Group: new(p.label(0, 128))} },
	}},
	{name: "pushes", required: 2, wait: awaitMessages, steps: []step{
		func(p *player) request {
			return &v1.SetPushTargetRequest{Queue: p.name(), Settings: &v1.PushSettings{Url: p.pushURL, Concurrency: 100}}
		},
		func(p *player) request { return send(p, func(*v1.NewMessage) {}) },
		func(p *player) request { return &v1.PausePushTargetRequest{Queue: p.name()} },
		func(p *player) request { return &v1.ResumePushTargetRequest{Queue: p.name()} },
		func(*player) request { return &v1.ListPushTargetsRequest{} },
	}},
	{name: "schedules", required: 1, wait: awaitMessages, steps: []step{
		func(p *player) request {
			return txn(p, func(i int) *v1.TxnOperation {
				return &v1.TxnOperation{Operation: &v1.TxnOperation_PutSchedule{PutSchedule: p.schedule(i)}}
			})
		},
		func(p *player) request { return p.schedule(0) },
		func(p *player) request { return &v1.RunScheduleRequest{Name: p.label(0, 256)} },
		func(p *player) request { return &v1.GetScheduleRequest{Name: p.label(0, 256), Next: 100} },
		func(p *player) request { return &v1.ListRunsRequest{Name: p.label(0, 256)} },
		func(*player) request { return &v1.ListSchedulesRequest{} },
		func(p *player) request { return &v1.PauseScheduleRequest{Name: p.label(0, 256)} },
		func(p *player) request { return &v1.DeleteScheduleRequest{Name: p.label(0, 256)} },
	}},
	{name: "services", required: 2, wait: awaitService, steps: []step{
		grant,
		func(p *player) request {
			return txn(p, func(i int) *v1.TxnOperation {
				return &v1.TxnOperation{Operation: &v1.TxnOperation_RegisterInstance{RegisterInstance: p.register(p.label(i, 128))}}
			})
		},
		func(p *player) request {
			return &v1.SetServiceRequest{Service: p.name(), Settings: &v1.ServiceSettings{KeepPercent: 50}}
		},
		func(p *player) request { return p.register(fmt.Sprint(p.number)) },
		func(p *player) request {
			health := pick(p.random, v1.Health_HEALTH_PASSING, v1.Health_HEALTH_CRITICAL)
			return &v1.SetHealthRequest{Service: p.name(), Id: fmt.Sprint(p.number), Health: health, Note: string(p.value(1024))}
		},
		func(p *player) request {
			return &v1.AwaitInstanceRequest{Service: p.name(), Id: fmt.Sprint(p.number), Token: p.token, Wait: durationpb.New(time.Millisecond)}
		},
		func(p *player) request { return &v1.ResolveServiceRequest{Service: p.name()} },
		func(*player) request { return &v1.ListServicesRequest{} },
		func(p *player) request {
			return &v1.DeregisterInstanceRequest{Service: p.name(), Id: fmt.Sprint(p.number)}
		},
		revoke,
	}},
	{name: "configs", required: 1, wait: awaitConfigs, steps: []step{
		func(p *player) request { return p.publish(nil) },
		func(p *player) request { return p.publish(&v1.Rollout{Percent: new(10.0), Labels: p.metadata(16)}) },
		func(p *player) request {
			return &v1.SetRolloutRequest{Name: p.name(), Rollout: &v1.Rollout{Version: p.version, Percent: new(50.0)}}
		},
		func(p *player) request {
			return &v1.EndRolloutRequest{Name: p.name(), Version: p.version, Promote: true}
		},
		func(p *player) request {
			return &v1.DiffConfigRequest{Name: p.name(), From: p.version - 1, To: p.version}
		},
		func(p *player) request { return &v1.RollbackConfigRequest{Name: p.name(), Version: p.version - 1} },
		func(p *player) request { return &v1.GetConfigRequest{Name: p.name()} },
		func(p *player) request { return &v1.FetchConfigsRequest{Names: []string{p.name()}} },
		func(p *player) request { return &v1.ListConfigVersionsRequest{Name: p.name()} },
		func(*player) request { return &v1.ListConfigsRequest{} },
		func(p *player) request { return &v1.DeleteConfigRequest{Name: p.name()} },
	}},
	{name: "workgroups", required: 3, steps: []step{
		grant,
		func(p *player) request {
			return &v1.SetWorkGroupRequest{Name: p.name(), Settings: &v1.WorkGroupSettings{Partitions: uint32(min(p.count, 4096)), Grace: p.duration()}}
		},
		func(p *player) request {
			return &v1.JoinWorkGroupRequest{Name: p.name(), Worker: p.label(0, 128), Lease: p.lease}
		},
		func(p *player) request { return &v1.AwaitAssignmentRequest{Name: p.name(), Token: p.token} },
		func(p *player) request {
			return &v1.ReportProgressRequest{Name: p.name(), Token: p.token, ProgressWithin: p.duration()}
		},
		func(p *player) request {
			return &v1.ReleasePartitionsRequest{Name: p.name(), Token: p.token, PartitionTokens: []uint64{p.token + 1}}
		},
		func(p *player) request { return &v1.GetWorkGroupRequest{Name: p.name()} },
		func(*player) request { return &v1.ListWorkGroupsRequest{} },
		func(p *player) request {
			return &v1.LeaveWorkGroupRequest{Name: p.name(), Token: p.token, ForGood: true}
		},
		func(p *player) request { return &v1.DeleteWorkGroupRequest{Name: p.name()} },
		revoke,
	}},
	{name: "ratelimits", required: 1, steps: []step{
		func(p *player) request {
			return &v1.TxnRequest{Compare: many(p, operationsMax, func(i int) *v1.Compare {
				return &v1.Compare{Subject: &v1.Compare_RateLimit{RateLimit: p.rateLimit(i)}}
			})}
		},
		func(p *player) request { return &v1.CheckRateLimitRequest{Limit: p.rateLimit(0)} },
		func(p *player) request { return &v1.GetRateLimitRequest{Limit: p.rateLimit(0)} },
		func(p *player) request { return &v1.RefundRateLimitRequest{Limit: p.rateLimit(0)} },
		func(p *player) request { return &v1.ResetRateLimitRequest{Name: p.label(0, 512)} },
	}},
	{name: "namespaces", required: 1, steps: []step{
		func(*player) request { return &v1.CreateNamespacesRequest{Names: []string{"spare"}} },
		func(p *player) request {
			return &v1.BatchRequest{Operations: many(p, batchMax, func(i int) *v1.Operation {
				put := p.put(i)
				put.Namespace = "spare"
				return &v1.Operation{Id: uint64(i), Operation: &v1.Operation_Put{Put: put}}
			})}
		},
		func(*player) request { return &v1.ListNamespacesRequest{} },
		func(*player) request { return &v1.GetQuotaUsageRequest{} },
		func(*player) request { return &v1.DeleteNamespacesRequest{Names: []string{"spare"}} },
	}},
}

func txn(p *player, operation func(i int) *v1.TxnOperation) request {
	return &v1.TxnRequest{Success: many(p, operationsMax, operation)}
}

func (p *player) put(i int) *v1.PutRequest {
	return &v1.PutRequest{Key: p.key(i), Value: p.value(p.limits.ValueBytesMax), PrevKv: p.aligned}
}

func putOperation(put *v1.PutRequest) *v1.TxnOperation {
	return &v1.TxnOperation{Operation: &v1.TxnOperation_Put{Put: put}}
}

func deleteKeys(p *player) request {
	return &v1.DeleteRequest{Target: &v1.DeleteRequest_Range{Range: p.keys()}}
}

func grant(p *player) request { return &v1.GrantLeaseRequest{Ttl: durationpb.New(2 * p.delay)} }

func revoke(p *player) request { return &v1.RevokeLeaseRequest{Id: p.lease} }

func send(p *player, adjust func(*v1.NewMessage)) request {
	return &v1.SendMessagesRequest{Queue: p.name(), Messages: many(p, batchMax, func(int) *v1.NewMessage {
		message := &v1.NewMessage{Body: p.value(messageMax)}
		adjust(message)
		return message
	})}
}

func receive(p *player) request {
	return &v1.ReceiveMessagesRequest{Queue: p.name(), Limit: uint32(min(p.count, 100)), Lease: p.lease}
}

func (p *player) schedule(i int) *v1.PutScheduleRequest {
	return &v1.PutScheduleRequest{Schedule: &v1.Schedule{
		Name: p.label(i, 256), Queue: p.name(), Body: p.value(messageMax), When: &v1.Schedule_Every{Every: p.duration()}, Overlap: v1.Overlap_OVERLAP_ALLOW,
	}}
}

func (p *player) register(id string) *v1.RegisterInstanceRequest {
	return &v1.RegisterInstanceRequest{
		Lease: p.lease, Instance: &v1.Instance{Service: p.name(), Id: id, Address: "192.0.2.1", Port: 80, Metadata: p.metadata(min(p.valueBytes, 64))},
	}
}

func (p *player) publish(rollout *v1.Rollout) request {
	// YAML is the most expensive format to parse, and a list of short lines the most expensive input.
	body := fmt.Appendf(nil, "- %d\n", p.random.Int())
	for line := range slices.Chunk(p.value(512<<10), 8) {
		body = append(append(append(body, "- x"...), line...), '\n')
	}
	return &v1.PublishConfigRequest{Name: p.name(), Body: body, ContentType: "application/yaml", Rollout: rollout}
}

func (p *player) rateLimit(i int) *v1.RateLimit {
	return &v1.RateLimit{Name: p.label(i, 512), Rate: 100, Period: p.duration(), Cost: 1}
}

func awaitLeader(p *player) request {
	return &v1.LeaderRequest{Name: p.name(), KnownVersion: new(p.version)}
}

func awaitMessages(p *player) request { return &v1.AwaitMessagesRequest{Queue: p.name()} }

// awaitService gives each wait its own filter, so that no two share a response.
func awaitService(p *player) request {
	return &v1.ResolveServiceRequest{Service: p.name(), KnownVersion: new(p.version), Metadata: map[string]string{"shard": fmt.Sprint(p.random.Int())}}
}

func awaitConfigs(p *player) request {
	names := []string{p.name()}
	for i := range min(p.count, 100) - 1 {
		names = append(names, fmt.Sprint("other", i))
	}
	return &v1.FetchConfigsRequest{Names: names, Subject: fmt.Sprint(p.random.Int()), KnownSerials: make([]uint64, len(names))}
}
