package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/gateway/services/admin"
	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// bootstrapOperator is the name of a new cluster's first owner.
const bootstrapOperator = "bootstrap"

// operatorFile holds the credential of bootstrapOperator on the first node. Only its owner can read it.
const operatorFile = "operator.token"

// adminService serves the admin API, and creates owner credentials.
type adminService struct {
	*localNode
	routing    *routing
	middleware *middleware

	config        func() admin.Config
	firstOperator *auth.OperatorKey             // nil without FirstOperatorFile
	handler       atomic.Pointer[http.ServeMux] // nil during startup and shutdown
}

// start enables the admin API, and creates the first operator if necessary.
func (a *adminService) start(ctx context.Context) (func() error, error) {
	stop := noStop
	switch ensure := func(ctx context.Context) error {
		return retry(ctx, a.log, "creating the first operator", a.ensureOperator)
	}; {
	case a.bootstraps || a.cfg.standalone(): // the catalog does not depend on other nodes
		if err := ensure(ctx); err != nil {
			return nil, err
		}
	case a.dir.HasReplica(shards.SystemShard, shards.FirstReplica):
		stop = a.life.background(ctx, func(ctx context.Context) error { // an earlier start may have been interrupted
			if err := ensure(ctx); ctx.Err() == nil {
				return err
			}
			return nil
		})
	}
	_, handler := admin.Handler(a.config())
	mux := http.NewServeMux()
	mux.Handle("/", handler)
	a.middleware.sso.MountOperators(mux, a.clusterID(), a.checkServing, a.middleware.requests)
	a.handler.Store(mux)
	return func() error {
		a.handler.Store(nil)
		return stop()
	}, nil
}

// serveHTTP serves the admin API, or responds with 503 while it is unavailable.
func (a *adminService) serveHTTP(w http.ResponseWriter, r *http.Request) {
	if handler := a.handler.Load(); handler != nil {
		handler.ServeHTTP(w, r)
		return
	}
	http.Error(w, "the node is starting or stopping: try again", http.StatusServiceUnavailable)
}

// ensureOperator creates the first operator if the cluster has none. It writes the credential file first, so that
// an interrupted start continues with the same credential.
func (a *adminService) ensureOperator(ctx context.Context) error {
	list, err := a.routing.catalog.ListOperators(ctx)
	if err != nil || len(list) > 0 {
		return err
	}
	key, err := a.operatorKey()
	if err != nil {
		return permanent(err)
	}
	hash := key.Hash()
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + a.cfg.Name, Procedure: "bootstrap"})
	_, err = a.routing.catalog.CreateOperator(ctx, signin.Operator{
		Name: key.Name(), SecretHash: hash[:], Role: signin.RoleOwner, Description: "made with the cluster",
	})
	if errors.As(err, new(*tenancy.AlreadyExistsError)) {
		return nil // an earlier attempt succeeded, but its response was lost
	}
	return err
}

// loadFirstOperator creates CredentialsDir and reads FirstOperatorFile. Every node does so at every start, so that a mistake is
// reported before a cluster is created without an operator.
func (a *adminService) loadFirstOperator(context.Context) (func() error, error) {
	if dir := a.cfg.CredentialsDir; dir != "" {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("--credentials-dir: %w", err)
		}
	}
	var err error
	a.firstOperator, err = a.cfg.readFirstOperator()
	return noStop, err
}

// readFirstOperator returns the credential in FirstOperatorFile, or nil if that is not set.
func (c Config) readFirstOperator() (*auth.OperatorKey, error) {
	if c.FirstOperatorFile == "" {
		return nil, nil
	}
	text, err := textfile.Read(c.FirstOperatorFile)
	if err != nil {
		return nil, fmt.Errorf("--first-operator-file: %w", err)
	}
	key, err := auth.ParseOperatorKey(strings.TrimSpace(string(text)))
	if err != nil {
		return nil, fmt.Errorf("--first-operator-file: %s does not contain an operator credential: create one with %s", c.FirstOperatorFile, operatorRecipe)
	}
	return &key, nil
}

// operatorRecipe is a shell command that prints a new credential.
const operatorRecipe = `echo "flo_bootstrap_$(head -c 32 /dev/urandom | base32 | tr -d = | tr A-Z a-z)"`

// operatorKey reads or generates the first operator's credential.
func (a *adminService) operatorKey() (auth.OperatorKey, error) {
	if a.firstOperator != nil {
		return *a.firstOperator, nil
	}
	text, err := os.ReadFile(a.operatorFile())
	if err == nil {
		key, err := auth.ParseOperatorKey(strings.TrimSpace(string(text)))
		if err != nil {
			return key, fmt.Errorf("read %s: %w: remove the file to generate a new credential", a.operatorFile(), err)
		}
		return key, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return auth.OperatorKey{}, fmt.Errorf("read the first operator's credential: %w", err)
	}
	key, secret, err := auth.GenerateOperatorKey(bootstrapOperator, rand.Reader)
	if err != nil {
		return key, err
	}
	if err := datadir.WriteSecret(a.operatorFile(), []byte(secret+"\n")); err != nil {
		return key, fmt.Errorf("save the first operator's credential: %w", err)
	}
	return key, nil
}

func (a *adminService) operatorFile() string {
	return filepath.Join(cmp.Or(a.cfg.CredentialsDir, a.dir.Path()), operatorFile)
}

// newOwnerEvery is how often the data directory is checked for a request of `flotilla operator recover`.
const newOwnerEvery = 2 * time.Second

// watchNewOwners creates the owner credentials that are requested in the data directory. That needs no restart, which a
// cluster without a working credential may not be able to afford.
func (a *adminService) watchNewOwners(ctx context.Context) (func() error, error) {
	return a.life.background(ctx, func(ctx context.Context) error {
		logged := ""
		for tick := time.Tick(newOwnerEvery); ; {
			select {
			case <-ctx.Done():
				return nil
			case <-tick:
			}
			if err := a.createRequestedOwner(ctx); err != nil && ctx.Err() == nil && err.Error() != logged {
				logged = err.Error()
				a.log.Warn("the requested owner credential could not be created yet", "err", err)
			}
		}
	}), nil
}

func (a *adminService) createRequestedOwner(ctx context.Context) error {
	owner, found, err := a.dir.RequestedOwner()
	if !found {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + a.cfg.Name, Procedure: "operator recover"})
	_, err = a.routing.catalog.CreateOperator(ctx, signin.Operator{
		Name: owner.Name, SecretHash: owner.SecretHash, Role: signin.RoleOwner, Description: "recovered on the node " + a.cfg.Name,
	})
	if err != nil && !errors.As(err, new(*tenancy.AlreadyExistsError)) { // an earlier attempt may have succeeded
		return err
	}
	a.log.Warn("created an owner credential that was requested in the data directory", "operator", owner.Name)
	return a.dir.FinishOwner(owner.Name)
}
