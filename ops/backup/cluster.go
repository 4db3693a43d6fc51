package backup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/time/rate"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// Cluster is what backups need of AdminService: a client of it is one.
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

	GetTenant(ctx context.Context, req *adminv1.GetTenantRequest) (*adminv1.GetTenantResponse, error)
	ListTenants(ctx context.Context, req *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error)
	ExportTenant(ctx context.Context, req *adminv1.ExportTenantRequest) (*adminv1.ExportTenantResponse, error)
	BeginTenantRestore(ctx context.Context, req *adminv1.BeginTenantRestoreRequest) (*adminv1.BeginTenantRestoreResponse, error)
	EndTenantRestore(ctx context.Context, req *adminv1.EndTenantRestoreRequest) (*adminv1.EndTenantRestoreResponse, error)
	ExportOperators(ctx context.Context, req *adminv1.ExportOperatorsRequest) (*adminv1.ExportOperatorsResponse, error)
	RestoreOperators(ctx context.Context, req *adminv1.RestoreOperatorsRequest) (*adminv1.RestoreOperatorsResponse, error)
}

// A Carrier carries backups between a cluster and a place.
type Carrier struct {
	Cluster Cluster
	Place   Place
	// Keys encrypt what is written to the place, and decrypt what is read.
	Keys Keys
	// Limit is how many bytes a second that is at most, before they are compressed; nil for as many as can be.
	Limit *rate.Limiter
	// Progress is told how much is done, and of how much; nil for nobody.
	Progress func(done, all uint64, what string)
	// Trouble is told once what keeps the cluster from answering, while it is tried again; nil for nobody.
	Trouble func(err error)

	// large are the places for backups that have more than largeBytes; nil for as many as there are.
	large chan struct{}
	// verified are the packs that Verify has found whole: each belongs to all sets that build on its own.
	verified map[string]bool
	// reached says that the cluster has answered, told that somebody knows that it does not now.
	reached, told bool
}

func (c *Carrier) progress(done, all uint64, what string) {
	if c.Progress != nil {
		c.Progress(done, all, what)
	}
}

// goneOn is for how long a backup or a restore tries to go on when a node fails: the cluster keeps it as long.
const goneOn = 45 * time.Second

// answerMax is how long a node has for an answer, before another one is asked: it may hang. Calls take a second or two, and most parts
// have 1 MiB. But the last one has all leases, up to 30 MB. So once two nodes had their time, the last try has all that is left of goneOn,
// which is enough at 10 Mbit/s.
const answerMax = 10 * time.Second

// ask makes a call with a time limit.
func ask[Q, A any](ctx context.Context, limit time.Duration, call func(context.Context, *Q) (*A, error), req *Q) (*A, error) {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answer, err := call(limited, req)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return nil, connect.NewError(connect.CodeDeadlineExceeded, errors.New("the node did not respond"))
	}
	return answer, err
}

// goOn makes a call that may be made twice, until it is answered.
func goOn[Q, A any](ctx context.Context, c *Carrier, call func(context.Context, *Q) (*A, error), req *Q) (answer *A, err error) {
	for began, wait := time.Now(), 50*time.Millisecond; ; wait = min(2*wait, time.Second) {
		limit := answerMax
		if left := goneOn - time.Since(began); left < 3*answerMax {
			limit = left
		}
		answer, err = ask(ctx, limit, call, req)
		way, lost := errors.AsType[*net.OpError](err)
		c.reached = c.reached || !lost || way.Op != "dial" // else it may never have been there
		if err == nil || !c.reached || !passes(err) || ctx.Err() != nil || time.Since(began)+wait >= goneOn {
			return answer, err
		}
		if !c.told && time.Since(began) > time.Second && c.Trouble != nil {
			c.told = true
			c.Trouble(err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
	}
}

// passes reports whether an error may be over in a moment: one of the cluster that says so, or of the way there.
func passes(err error) bool {
	switch connect.CodeOf(err) {
	case connect.CodeUnavailable, connect.CodeResourceExhausted, connect.CodeDeadlineExceeded:
		return true
	case connect.CodeUnknown, connect.CodeCanceled: // what a connection ends with that is cut off
		return !connect.IsWireError(err)
	case connect.CodeInternal: // the cluster has said so, or a proxy has reset the call
		_, reset := errors.AsType[streamError](err)
		return reset
	default:
		return false
	}
}

// streamError is how net/http says that a stream of HTTP/2 was reset: what it returns turns itself into any type that has these fields.
type streamError struct {
	StreamID uint32
	Code     uint32
	Cause    error
}

func (e streamError) Error() string {
	return fmt.Sprintf("stream %d was reset with code %d", e.StreamID, e.Code)
}
