package backup_test

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/data/backup"
	"github.com/flotillakv/flotilla/ops/data/buckets"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

var (
	modelTenants    = []string{"acme", "beta"}
	modelNamespaces = []string{"acme/a", "acme/b", "beta/a"}
	errKilled       = errors.New("the process was killed")
)

// modelCluster is the state of a simulated cluster. The job type implements the cluster's admin API on top of this state.
type modelCluster struct {
	id         string
	packed     bool
	skew       time.Duration
	namespaces map[string]*modelNamespace
	// departed holds the names of the namespaces that have moved to the other cluster.
	departed map[string]bool
	// changes lists the namespaces in the order in which they changed. The backup checkpoint that MarkCluster returns is an index into
	// this list.
	changes []string
}

type modelNamespace struct {
	source string
	// history has a row for each write.
	history       string
	large, broken bool
	// departing is true from the time when the namespace is handed over to the other cluster until the move ends.
	departing bool
	// reader is the job that is backing up this namespace.
	reader *job
	// unreadSince is the time of the oldest write that no backup has read, or zero.
	unreadSince time.Time
}

// data returns the rows that a restore must write, or "" if the namespace does not exist.
func (n *modelNamespace) data() string {
	if n == nil {
		return ""
	}
	return n.history + string(protowire.AppendString(nil, fmt.Sprint(n.source, " at ", len(n.history))))
}

// A job is a running backup or prune. It implements the clients of both the cluster and the object storage, so that each of its
// calls can block until the model schedules it.
type job struct {
	fakeCluster
	buckets.NoLocks
	model  *model
	name   string
	number int
	on     *modelCluster
	// skew is the offset of the job's clock from the true time.
	skew time.Duration
	// held lists, for each namespace that the job backs up, every state that its data has had since the job began.
	held map[string][]string
	// left holds the namespaces that moved to the other cluster after the job had listed them.
	left map[string]bool
	// wrote is the folder of the last manifest that the job has written.
	wrote string

	waiting      []turn
	stalledUntil int
	killed       bool
	// check is a function that checks the job's outcome. It is set when the job has ended.
	check func()
}

type turn struct {
	call   string
	resume chan struct{}
}

// inTurn blocks until the model schedules this job, and then makes the call.
func (j *job) inTurn(ctx context.Context, call string, do func() error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	resume := make(chan struct{})
	j.model.mu.Lock()
	j.waiting = append(j.waiting, turn{call, resume})
	j.model.mu.Unlock()
	<-resume
	j.model.mu.Lock()
	defer j.model.mu.Unlock()
	if j.killed {
		return connect.NewError(connect.CodePermissionDenied, errKilled) // this code is not retried
	}
	return do()
}

func (j *job) now() time.Time { return time.Now().Add(j.skew) }

func (j *job) Write(ctx context.Context, name string, data []byte) error {
	call, _, _ := strings.Cut(name, "-") // strip the random suffix of claim files, to keep the schedule deterministic
	return j.inTurn(ctx, "write "+call, func() error {
		if path.Base(name) == "manifest.json" {
			j.wrote = path.Dir(name)
		}
		return j.model.objects.Write(ctx, name, data)
	})
}

func (j *job) Read(ctx context.Context, name string, take func(int)) ([]byte, error) {
	return j.model.objects.Read(ctx, name, take)
}

func (j *job) Remove(ctx context.Context, name string) error {
	if path.Base(name) != "manifest.json" { // other files are removed right after their folder is listed, without waiting for the model
		return j.model.objects.Remove(ctx, name)
	}
	return j.inTurn(ctx, "remove "+name, func() error { return j.model.objects.Remove(ctx, name) })
}

func (j *job) List(ctx context.Context, prefix string, folders bool, from []byte) (page buckets.Page, err error) {
	err = j.inTurn(ctx, "list "+prefix, func() error {
		page, err = j.model.objects.List(ctx, prefix, folders, from)
		return err
	})
	return page, err
}

func (j *job) ListTenants(context.Context, *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error) {
	page := &adminv1.ListTenantsResponse{ClusterId: j.on.id}
	for _, name := range modelTenants {
		page.Tenants = append(page.Tenants, &adminv1.Tenant{Name: name})
	}
	return page, nil
}

func (j *job) ExportTenant(ctx context.Context, req *adminv1.ExportTenantRequest) (*adminv1.ExportTenantResponse, error) {
	response := &adminv1.ExportTenantResponse{State: []byte(j.on.id), Sources: make(map[string]string)}
	return response, j.inTurn(ctx, "export "+req.GetTenant(), func() error {
		for _, name := range modelNamespaces {
			if path.Dir(name) == req.GetTenant() && j.on.namespaces[name] != nil {
				response.Namespaces = append(response.Namespaces, path.Base(name))
				response.Sources[path.Base(name)] = j.on.namespaces[name].source
			}
		}
		return nil
	})
}

func (j *job) BeginBackup(ctx context.Context, req *adminv1.BeginBackupRequest) (*adminv1.BeginBackupResponse, error) {
	name := req.GetTenant() + "/" + req.GetNamespace()
	return &adminv1.BeginBackupResponse{Backup: name}, j.inTurn(ctx, "begin "+name, func() error {
		switch n := j.on.namespaces[name]; {
		case n == nil && j.on.departed[name]:
			j.left[name] = true
			return elsewhere()
		case n == nil:
			return connect.NewError(connect.CodeNotFound, errors.New("the namespace does not exist"))
		case n.departing || n.reader != nil && n.reader.check == nil:
			return connect.NewError(connect.CodeFailedPrecondition, errors.New("the namespace is busy"))
		default:
			n.reader = j
			return nil
		}
	})
}

func elsewhere() error {
	err := connect.NewError(connect.CodeFailedPrecondition, errors.New("the namespace is served by another cluster"))
	detail, _ := connect.NewErrorDetail(&flotillav1.ErrorInfo{Metadata: map[string]string{"elsewhere": "west"}})
	err.AddDetail(detail)
	return err
}

func (j *job) ReadBackup(ctx context.Context, req *adminv1.ReadBackupRequest) (*adminv1.ReadBackupResponse, error) {
	part := &adminv1.ReadBackupResponse{}
	return part, j.inTurn(ctx, "read "+req.GetBackup(), func() error {
		n := j.on.namespaces[req.GetBackup()]
		if n == nil || n.reader != j {
			return connect.NewError(connect.CodeFailedPrecondition, errors.New("the backup was aborted"))
		}
		if n.broken {
			return connect.NewError(connect.CodeInternal, errors.New("the namespace is broken"))
		}
		since := 0
		if revision, ok := strings.CutPrefix(string(req.GetSince()), n.source+" "); ok {
			since, _ = strconv.Atoi(revision)
			part.GoesOn = true
		}
		part.History, part.Rows = []byte(n.history[since:]), []byte(n.data()[len(n.history):])
		part.State, part.Source, part.Revision = fmt.Append(nil, n.source, " ", len(n.history)), n.source, uint64(len(n.history))
		part.Time, n.unreadSince = timestamppb.New(time.Now().Add(j.on.skew)), time.Time{}
		return nil
	})
}

func (j *job) EndBackup(ctx context.Context, req *adminv1.EndBackupRequest) (*adminv1.EndBackupResponse, error) {
	return &adminv1.EndBackupResponse{}, j.inTurn(ctx, "end "+req.GetBackup(), func() error {
		if n := j.on.namespaces[req.GetBackup()]; n != nil && n.reader == j {
			n.reader = nil
		}
		return nil
	})
}

func (j *job) MarkCluster(ctx context.Context, req *adminv1.MarkClusterRequest) (*adminv1.MarkClusterResponse, error) {
	response := &adminv1.MarkClusterResponse{GoesOn: len(req.GetSince()) > 0}
	return response, j.inTurn(ctx, "mark", func() error {
		if j.on.packed {
			response.Mark = fmt.Append(nil, len(j.on.changes))
		}
		return nil
	})
}

func (j *job) ListChanged(ctx context.Context, req *adminv1.ListChangedRequest) (*adminv1.ListChangedResponse, error) {
	response := &adminv1.ListChangedResponse{}
	return response, j.inTurn(ctx, "changes", func() error {
		since, err := strconv.Atoi(string(req.GetSince()))
		response.Names = slices.Clone(j.on.changes[since:])
		return err
	})
}

func (j *job) ReadPacked(ctx context.Context, req *adminv1.ReadPackedRequest) (*adminv1.ReadPackedResponse, error) {
	response := &adminv1.ReadPackedResponse{}
	return response, j.inTurn(ctx, "pack", func() error {
		names := req.GetNames()
		if len(names) == 0 {
			names = slices.DeleteFunc(slices.Concat(modelTenants, modelNamespaces), func(name string) bool {
				return name <= req.GetAfter() || req.GetNamespaces() == slices.Contains(modelTenants, name)
			})
		}
		for _, name := range names[:min(len(names), 2)] {
			r := &adminv1.Packed{Name: name, State: []byte(j.on.id), Time: timestamppb.New(time.Now().Add(j.on.skew))}
			switch n := j.on.namespaces[name]; {
			case n == nil:
				r.Gone = req.GetNamespaces()
			case n.large || n.departing:
				r.Source, r.Alone = n.source, true
			case n.broken:
				r.Source, r.Unreached = n.source, true
			default:
				r.Source, r.Rows, n.unreadSince = n.source, []byte(n.data()), time.Time{}
			}
			response.Records = append(response.Records, r)
		}
		return nil
	})
}

// restoreTarget is an empty cluster that records the restored rows, and the folders that the restore has read.
type restoreTarget struct {
	fakeCluster
	backup.Place
	rows map[string]string
	lost map[string]bool
	read sync.Map
}

func (r *restoreTarget) Read(ctx context.Context, name string) ([]byte, error) {
	r.read.Store(path.Dir(name), true)
	return r.Place.Read(ctx, name)
}

func (*restoreTarget) BeginTenantRestore(context.Context, *adminv1.BeginTenantRestoreRequest) (*adminv1.BeginTenantRestoreResponse, error) {
	return &adminv1.BeginTenantRestoreResponse{}, nil
}

func (*restoreTarget) BeginRestore(_ context.Context, req *adminv1.BeginRestoreRequest) (*adminv1.BeginRestoreResponse, error) {
	return &adminv1.BeginRestoreResponse{Restore: req.GetTenant() + "/" + req.GetNamespace()}, nil
}

func (r *restoreTarget) WriteRestore(_ context.Context, req *adminv1.WriteRestoreRequest) (*adminv1.WriteRestoreResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rows[req.GetRestore()] += string(req.GetRows())
	return &adminv1.WriteRestoreResponse{}, nil
}

func (r *restoreTarget) restore(ctx context.Context, b *backup.Found) (err error) {
	c, plans := &backup.Copier{Cluster: r, Place: r}, make([]*backup.TenantPlan, 1)
	var gaps []backup.Gap
	switch {
	case !b.IsSet():
		_, err = c.Restore(ctx, b, b.Tenant, b.Namespace)
		return err
	case b.Tenant == "":
		plans, gaps, err = c.PlanCluster(ctx, b, false)
	default:
		plans[0], err = c.PlanTenant(ctx, b, b.Tenant, false)
	}
	if err != nil {
		return err
	}
	for _, plan := range plans {
		gaps = append(gaps, plan.Gaps...)
	}
	for _, gap := range gaps {
		r.lost[gap.Name] = gap.Lost()
	}
	return c.RestoreTenants(ctx, plans, func(backup.RestoredTenant) {})
}
