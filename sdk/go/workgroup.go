package flotilla

import (
	"context"
	"fmt"
	"iter"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// WorkGroups manages a namespace's work groups, which assign each partition to one worker at a time.
type WorkGroups struct {
	client    *Client
	namespace string
}

// WorkGroupSettings configures a work group.
type WorkGroupSettings struct {
	// Partitions is the number of partitions, from 1 to 4,096. They are numbered from 0.
	Partitions int
	// Grace is how long a departed worker's partitions are reserved for a worker with the same name.
	Grace time.Duration
	// ProgressWithin, if set, is the deadline for calls to Partition.Progress.
	ProgressWithin time.Duration
}

func workGroupSettings(s *flotillav1.WorkGroupSettings) WorkGroupSettings {
	return WorkGroupSettings{int(s.GetPartitions()), s.GetGrace().AsDuration(), s.GetProgressWithin().AsDuration()}
}

func (s WorkGroupSettings) proto() *flotillav1.WorkGroupSettings {
	p := &flotillav1.WorkGroupSettings{Partitions: uint32(max(s.Partitions, 0))}
	if s.Grace != 0 {
		p.Grace = durationpb.New(s.Grace)
	}
	if s.ProgressWithin != 0 {
		p.ProgressWithin = durationpb.New(s.ProgressWithin)
	}
	return p
}

// Set creates a group or replaces its settings.
func (g *WorkGroups) Set(ctx context.Context, name string, settings WorkGroupSettings) error {
	return g.set(ctx, name, settings.proto(), nil)
}

// Update changes some settings of a group, or creates it. It calls change with the current settings, and stores only those that
// change modifies, so it does not undo a concurrent change of the others. Below feature level 13, the last write wins.
func (g *WorkGroups) Update(ctx context.Context, name string, change func(*WorkGroupSettings)) error {
	current, err := readWithRetry(ctx, g.client, &flotillav1.GetWorkGroupRequest{Namespace: g.namespace, Name: name}, g.client.groups.GetWorkGroup)
	if err != nil {
		return err
	}
	settings := workGroupSettings(current.GetSettings())
	before := settings.proto()
	change(&settings)
	fields := changedFields(before, settings.proto())
	if len(fields) == 0 && current.GetSettings() != nil {
		return nil
	}
	return g.set(ctx, name, settings.proto(), fields)
}

func (g *WorkGroups) set(ctx context.Context, name string, settings *flotillav1.WorkGroupSettings, fields []string) error {
	req := &flotillav1.SetWorkGroupRequest{Namespace: g.namespace, RequestId: g.client.ids.next(), Name: name, Settings: settings, UpdateFields: fields}
	_, err := callWithRetry(ctx, g.client, req, g.client.groups.SetWorkGroup)
	return err
}

// WorkGroupInfo describes a group and its workers.
type WorkGroupInfo struct {
	// Name is the group's name.
	Name string
	// Settings contains the current settings.
	Settings WorkGroupSettings
	// Workers lists the workers in the order they joined. List sets only WorkerCount.
	Workers     []WorkerInfo
	WorkerCount int
	// Free lists the unassigned partitions.
	Free []int
}

// WorkerInfo describes a worker.
type WorkerInfo struct {
	// Name is the worker's name.
	Name string
	// Since is when the worker joined or left.
	Since time.Time
	// Away is true if the worker has left and its partitions are reserved.
	Away bool
	// Replaced is true if another process with the same name will take over when this worker stops.
	Replaced bool
	// Partitions lists the worker's partitions.
	Partitions []PartitionInfo
}

// PartitionInfo describes an assigned partition.
type PartitionInfo struct {
	// Number is the partition number, starting at 0.
	Number int
	// Token is the owner's fencing token, or 0 while the owner is away.
	Token uint64
	// Releasing is true if the owner has been asked to release the partition.
	Releasing bool
}

// Get returns a group, or ErrWorkGroupNotFound.
func (g *WorkGroups) Get(ctx context.Context, name string) (*WorkGroupInfo, error) {
	response, err := readWithRetry(ctx, g.client, &flotillav1.GetWorkGroupRequest{Namespace: g.namespace, Name: name}, g.client.groups.GetWorkGroup)
	if err != nil {
		return nil, err
	}
	if response.GetSettings() == nil {
		return nil, &Error{Code: connect.CodeNotFound, Reason: flotillav1.Reason_REASON_WORK_GROUP_NOT_FOUND, Message: fmt.Sprintf("there is no work group %q", name)}
	}
	info := &WorkGroupInfo{Name: name, Settings: workGroupSettings(response.GetSettings())}
	for _, w := range response.GetWorkers() {
		worker := WorkerInfo{Name: w.GetName(), Since: w.GetSince().AsTime(), Away: w.GetAway(), Replaced: w.GetReplaced()}
		for _, p := range w.GetPartitions() {
			worker.Partitions = append(worker.Partitions, PartitionInfo{int(p.GetNumber()), p.GetToken(), p.GetRelease()})
		}
		if info.Workers = append(info.Workers, worker); !worker.Away {
			info.WorkerCount++
		}
	}
	for _, p := range response.GetFree() {
		info.Free = append(info.Free, int(p))
	}
	return info, nil
}

// List iterates over the groups with a name prefix, sorted by name. Iteration stops after an error.
func (g *WorkGroups) List(ctx context.Context, prefix string) iter.Seq2[*WorkGroupInfo, error] {
	return list(func(after *flotillav1.WorkGroupInfo) (*flotillav1.ListWorkGroupsResponse, error) {
		req := &flotillav1.ListWorkGroupsRequest{Namespace: g.namespace, Prefix: prefix, After: after.GetName()}
		return readWithRetry(ctx, g.client, req, g.client.groups.ListWorkGroups)
	}, (*flotillav1.ListWorkGroupsResponse).GetGroups, func(one *flotillav1.WorkGroupInfo) *WorkGroupInfo {
		return &WorkGroupInfo{Name: one.GetName(), Settings: workGroupSettings(one.GetSettings()), WorkerCount: int(one.GetWorkers())}
	})
}

// Delete deletes a group, and reports whether it existed. Its workers lose their partitions immediately.
func (g *WorkGroups) Delete(ctx context.Context, name string) (bool, error) {
	req := &flotillav1.DeleteWorkGroupRequest{Namespace: g.namespace, RequestId: g.client.ids.next(), Name: name}
	response, err := callWithRetry(ctx, g.client, req, g.client.groups.DeleteWorkGroup)
	return response.GetDeleted(), err
}
