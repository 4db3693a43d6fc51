package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/admin"
	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/ops/textfile"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// bootstrapOperator is the owner that a new cluster has.
const bootstrapOperator = "bootstrap"

// operatorFile is where the first node keeps the credential of bootstrapOperator,
// for its owner's eyes only.
const operatorFile = "operator.token"

// startAdmin lets operators in.
func (n *Node) startAdmin(ctx context.Context) (func() error, error) {
	stop := nothing
	switch ensure := func(ctx context.Context) error {
		return again(ctx, n.cfg.Log, "making the first operator", n.ensureOperator)
	}; {
	case n.bootstraps || n.alone(): // it reaches the catalog by itself
		if err := ensure(ctx); err != nil {
			return nil, err
		}
	case n.dir.HasReplica(shards.SystemShard, shards.FirstReplica):
		stop = n.background(ctx, func(ctx context.Context) error { // it may have been stopped before it could
			if err := ensure(ctx); ctx.Err() == nil {
				return err
			}
			return nil
		})
	}
	_, handler := admin.Handler(n.adminConfig())
	n.admin.Store(&handler)
	return func() error {
		n.admin.Store(nil)
		return stop()
	}, nil
}

func (n *Node) adminConfig() admin.Config {
	cfg := admin.Config{
		Loads: n.loads, ShortenLog: n.shortenLogOf, Inspect: n.inspectionOf, Scrub: n.checkOf, Policy: n.policy(),
		Catalog: n.catalog, ClusterID: n.dir.Identity().ClusterID, KV: n.exec, Guard: n.guard, Metrics: n.requests, Now: n.cfg.System.Now, Log: n.cfg.Log,
	}
	if n.host != nil {
		cfg.Leader = func(id shards.ShardID) string {
			node, _ := n.host.Leader(id)
			return node
		}
	}
	return cfg
}

// serveAdmin serves operators' calls, once it is possible.
func (n *Node) serveAdmin(w http.ResponseWriter, r *http.Request) {
	if handler := n.admin.Load(); handler != nil {
		(*handler).ServeHTTP(w, r)
		return
	}
	http.Error(w, "the node is starting or stopping: try again", http.StatusServiceUnavailable)
}

// ensureOperator makes the first operator of a cluster that has none, with the
// credential in the file, which is written first: a start that is cut short between
// the two goes on with it.
func (n *Node) ensureOperator(ctx context.Context) error {
	list, err := n.catalog.ListOperators(ctx)
	if err != nil || len(list) > 0 {
		return err
	}
	key, err := n.operatorKey()
	if err != nil {
		return final(err)
	}
	hash := key.Hash()
	ctx = catalog.WithAct(ctx, catalog.Act{Actor: "node:" + n.cfg.Name, Procedure: "bootstrap"})
	_, err = n.catalog.CreateOperator(ctx, catalog.Operator{
		Name: key.Name(), SecretHash: hash[:], Role: catalog.RoleOwner, Description: "made with the cluster",
	})
	if errors.As(err, new(*tenancy.AlreadyExistsError)) {
		return nil // by an attempt whose answer was lost
	}
	return err
}

// loadFirstOperator reads the credential that was given for the first operator. Every node
// does at each start, so that a wrong file is told before a cluster is made without an operator.
func (n *Node) loadFirstOperator(context.Context) (func() error, error) {
	if n.cfg.FirstOperatorFile == "" {
		return nothing, nil
	}
	text, err := textfile.Read(n.cfg.FirstOperatorFile)
	if err != nil {
		return nil, fmt.Errorf("--first-operator-file: %w", err)
	}
	key, err := auth.ParseOperatorKey(strings.TrimSpace(string(text)))
	if err != nil {
		return nil, fmt.Errorf("--first-operator-file: %s has no operator's credential: make one with %s", n.cfg.FirstOperatorFile, operatorRecipe)
	}
	n.firstOperator = &key
	return nothing, nil
}

// operatorRecipe is a line for a shell that prints a credential.
const operatorRecipe = `echo "flo_bootstrap_$(head -c 32 /dev/urandom | base32 | tr -d = | tr A-Z a-z)"`

// operatorKey reads the credential of the first operator, or makes it.
func (n *Node) operatorKey() (auth.OperatorKey, error) {
	if n.firstOperator != nil {
		return *n.firstOperator, nil
	}
	text, err := os.ReadFile(n.OperatorFile())
	if err == nil {
		key, err := auth.ParseOperatorKey(strings.TrimSpace(string(text)))
		if err != nil {
			return key, fmt.Errorf("read %s: %w: remove the file to have another made", n.OperatorFile(), err)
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
	if err := datadir.WriteSecret(n.OperatorFile(), []byte(secret+"\n")); err != nil {
		return key, fmt.Errorf("keep the first operator's credential: %w", err)
	}
	return key, nil
}

// OperatorFile is where the first node of a cluster keeps the credential of its
// first operator.
func (n *Node) OperatorFile() string { return filepath.Join(n.dir.Path(), operatorFile) }
