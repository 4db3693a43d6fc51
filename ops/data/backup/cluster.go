package backup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/time/rate"

	"github.com/flotillakv/flotilla/internal/pacing"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// Cluster is the part of the AdminService and ClusterBackupService clients that backups use.
type Cluster interface {
	BeginBackup(ctx context.Context, req *adminv1.BeginBackupRequest) (*adminv1.BeginBackupResponse, error)
	ReadBackup(ctx context.Context, req *adminv1.ReadBackupRequest) (*adminv1.ReadBackupResponse, error)
	EndBackup(ctx context.Context, req *adminv1.EndBackupRequest) (*adminv1.EndBackupResponse, error)
	BeginRestore(ctx context.Context, req *adminv1.BeginRestoreRequest) (*adminv1.BeginRestoreResponse, error)
	WriteRestore(ctx context.Context, req *adminv1.WriteRestoreRequest) (*adminv1.WriteRestoreResponse, error)
	CompleteRestore(ctx context.Context, req *adminv1.CompleteRestoreRequest) (*adminv1.CompleteRestoreResponse, error)
	AlignRestore(ctx context.Context, req *adminv1.AlignRestoreRequest) (*adminv1.AlignRestoreResponse, error)
	EndRestore(ctx context.Context, req *adminv1.EndRestoreRequest) (*adminv1.EndRestoreResponse, error)
	ReplaceNamespace(ctx context.Context, req *adminv1.ReplaceNamespaceRequest) (*adminv1.ReplaceNamespaceResponse, error)
	SendNamespace(ctx context.Context, req *adminv1.SendNamespaceRequest) (*adminv1.SendNamespaceResponse, error)

	GetTenant(ctx context.Context, req *adminv1.GetTenantRequest) (*adminv1.GetTenantResponse, error)
	ListTenants(ctx context.Context, req *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error)
	ExportTenant(ctx context.Context, req *adminv1.ExportTenantRequest) (*adminv1.ExportTenantResponse, error)
	BeginTenantRestore(ctx context.Context, req *adminv1.BeginTenantRestoreRequest) (*adminv1.BeginTenantRestoreResponse, error)
	EndTenantRestore(ctx context.Context, req *adminv1.EndTenantRestoreRequest) (*adminv1.EndTenantRestoreResponse, error)
	ExportOperators(ctx context.Context, req *adminv1.ExportOperatorsRequest) (*adminv1.ExportOperatorsResponse, error)
	RestoreOperators(ctx context.Context, req *adminv1.RestoreOperatorsRequest) (*adminv1.RestoreOperatorsResponse, error)

	MarkCluster(ctx context.Context, req *adminv1.MarkClusterRequest) (*adminv1.MarkClusterResponse, error)
	ListChanged(ctx context.Context, req *adminv1.ListChangedRequest) (*adminv1.ListChangedResponse, error)
	ReadPacked(ctx context.Context, req *adminv1.ReadPackedRequest) (*adminv1.ReadPackedResponse, error)
	RestoreTenants(ctx context.Context, req *adminv1.RestoreTenantsRequest) (*adminv1.RestoreTenantsResponse, error)

	ReadRecords(ctx context.Context, req *adminv1.ReadRecordsRequest) (*adminv1.ReadRecordsResponse, error)
	ExportCluster(ctx context.Context, req *adminv1.ExportClusterRequest) (*adminv1.ExportClusterResponse, error)
	BeginClusterRestore(ctx context.Context, req *adminv1.BeginClusterRestoreRequest) (*adminv1.BeginClusterRestoreResponse, error)
	WriteRecords(ctx context.Context, req *adminv1.WriteRecordsRequest) (*adminv1.WriteRecordsResponse, error)
}

// A Copier copies data between a cluster and a backup location.
type Copier struct {
	Cluster Cluster
	Place   Place
	// Keys encrypt and decrypt the backup files.
	Keys Keys
	// Limit limits the uncompressed bytes per second. Nil means unlimited.
	Limit *rate.Limiter
	// Progress receives the completed and total amounts, and their unit. It may be nil.
	Progress func(done, all uint64, what string)
	// Trouble receives non-fatal errors. An outage of the cluster is reported only once. It may be nil.
	Trouble func(err error)
	// PushTargets is set to true if a restore, fork, rewind or move copies a push target, which is then paused. It may be nil.
	PushTargets *atomic.Bool
	// Triggers is like PushTargets, for triggers.
	Triggers *atomic.Bool

	// large is a semaphore for backups of more than largeBytes. Nil means unlimited.
	large chan struct{}
	// verified holds the packs and records that Verify has checked, because the sets of a chain share them.
	verified map[string]bool
	// reached is set once the cluster was reachable, and reported once an outage was passed to Trouble.
	reached, reported bool
	// forSet means that a set has chosen the base of a namespace backup.
	forSet bool
	// forPackedSet is stored in the manifests of namespace backups.
	forPackedSet bool
	// automatic is stored in the manifests of cluster sets.
	automatic bool
	// clock dates backups. If it is nil, the system clock does.
	clock func() time.Time
}

func (c *Copier) now() time.Time {
	if c.clock == nil {
		return time.Now()
	}
	return c.clock()
}

func (c *Copier) progress(done, all uint64, what string) {
	if c.Progress != nil {
		c.Progress(done, all, what)
	}
}

// retryFor is how long a call is retried after a node fails. The cluster keeps a backup or restore that long.
const retryFor = 45 * time.Second

// callTimeout is how long a node has to respond before another is tried. Most parts are 1 MiB and take a second
// or two, but the last part contains all leases, up to 30 MB. After two timeouts, the last attempt therefore
// gets the rest of retryFor, which is enough at 10 Mbit/s.
const callTimeout = 10 * time.Second

// callWithin makes a call with a timeout.
func callWithin[Q, A any](ctx context.Context, limit time.Duration, call func(context.Context, Q) (A, error), req Q) (A, error) {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	resp, err := call(limited, req)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		err = connect.NewError(connect.CodeDeadlineExceeded, errors.New("the node did not respond"))
	}
	return resp, err
}

// retry makes an idempotent call, and retries transient errors for up to retryFor.
func retry[Q, A any](ctx context.Context, c *Copier, call func(context.Context, Q) (A, error), req Q) (resp A, err error) {
	backoff := pacing.Backoff{First: 50 * time.Millisecond, Max: time.Second}
	for began, wait := time.Now(), backoff.First; ; wait = backoff.Next(wait) {
		limit := callTimeout
		if left := retryFor - time.Since(began); left < 3*callTimeout {
			limit = left
		}
		resp, err = callWithin(ctx, limit, call, req)
		c.reached = c.reached || reachedServer(err) // a cluster that was never reached may not exist
		if err == nil || !c.reached || !isTransient(err) || ctx.Err() != nil || time.Since(began)+wait >= retryFor {
			return resp, err
		}
		if !c.reported && time.Since(began) > time.Second && c.Trouble != nil {
			c.reported = true
			c.Trouble(err)
		}
		pacing.Sleep(ctx, wait)
	}
}

// reachedServer reports whether a call's result shows that a server was listening. A server that exits resets the connections that
// it has not accepted yet, and the client may see that as a failure to connect.
func reachedServer(err error) bool {
	netErr, ok := errors.AsType[*net.OpError](err)
	return !ok || netErr.Op != "dial" || errors.Is(err, syscall.ECONNRESET)
}

// isTransient reports whether a cluster or network error is worth retrying.
func isTransient(err error) bool {
	switch connect.CodeOf(err) {
	case connect.CodeUnavailable, connect.CodeResourceExhausted, connect.CodeDeadlineExceeded:
		return true
	case connect.CodeUnknown, connect.CodeCanceled: // a dropped connection produces these codes
		return !connect.IsWireError(err)
	case connect.CodeInternal: // from the cluster, or a stream reset by a proxy
		_, reset := errors.AsType[streamError](err)
		return reset
	default:
		return false
	}
}

// streamError matches an HTTP/2 stream reset. The net/http error converts itself to any type with these fields.
type streamError struct {
	StreamID uint32
	Code     uint32
	Cause    error
}

func (e streamError) Error() string {
	return fmt.Sprintf("stream %d was reset with code %d", e.StreamID, e.Code)
}
