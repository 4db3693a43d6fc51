package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/services/admin"
	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

const (
	// rootKeyTimeout limits one attempt to change the root key.
	rootKeyTimeout = 30 * time.Second
	// lostCredentialsLogged limits the credentials that are logged by name after the loss of a root key.
	lostCredentialsLogged = 1000
)

// loadRootKeys reads RootKeyFile, and checks that no secret will end up in the data directory. It writes nothing there.
func (n *localNode) loadRootKeys(context.Context) (func() error, error) {
	cfg := &n.cfg
	if cfg.RootKeyFile == "" {
		return noStop, nil
	}
	for flag, path := range map[string]string{"root-key-file": cfg.RootKeyFile, "credentials-dir": cfg.CredentialsDir} {
		if path != "" && isInside(path, cfg.DataDir) {
			return nil, fmt.Errorf("--%s %s is in the data directory: move it to another volume", flag, path)
		}
	}
	var err error
	if n.rootKeys, err = cfg.readRootKeys(); err != nil {
		return nil, err
	}
	_, known, err := datadir.Recorded(cfg.DataDir)
	if err == nil && !known && (cfg.Bootstrap || cfg.BootstrapExpect > 0) && cfg.CredentialsDir == "" && cfg.FirstOperatorFile == "" {
		return nil, errors.New("with --root-key-file, the first operator's credential is not written to the data directory: set --credentials-dir or --first-operator-file")
	}
	for _, path := range generatedCredentials(cfg.DataDir) {
		n.log.Warn("the data directory contains a credential: replace the credential, and delete the file", "file", path)
	}
	return noStop, nil
}

func (c Config) readRootKeys() (keys *secrets.RootKeys, err error) {
	text, err := textfile.Read(c.RootKeyFile)
	if err != nil {
		return nil, fmt.Errorf("--root-key-file: %w", err)
	}
	if keys, err = secrets.ParseRootKeys(string(text)); err != nil {
		return nil, fmt.Errorf("--root-key-file %s: %w; to generate a key, run 'head -c 32 /dev/urandom | base64'", c.RootKeyFile, err)
	}
	if slices.Contains(keys.IDs(), c.LostRootKey) {
		return nil, fmt.Errorf("the root key %s is not lost, because %s contains it: remove --lost-root-key", c.LostRootKey, c.RootKeyFile)
	}
	return keys, nil
}

// generatedCredentials returns the credential files that a node has written to a directory.
func generatedCredentials(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir) // it may not exist yet
	for _, entry := range entries {
		if name := entry.Name(); name == operatorFile || strings.HasPrefix(name, "tenant-") && strings.HasSuffix(name, ".json") {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

// isInside reports whether path is dir or lies in it. Neither has to exist.
func isInside(path, dir string) bool {
	relative, err := filepath.Rel(resolvePath(dir), resolvePath(path))
	return err == nil && filepath.IsLocal(relative)
}

// resolvePath makes a path absolute, and follows the symbolic links in the part that exists.
func resolvePath(path string) string {
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil || filepath.Dir(path) == path {
		return cmp.Or(resolved, path)
	}
	return filepath.Join(resolvePath(filepath.Dir(path)), filepath.Base(path))
}

// checkRootKey rejects a wrong key before the store is opened. The saved directory may predate a change of the root key, so
// the next key is accepted too. Registration checks again, against the catalog.
func (n *localNode) checkRootKey() error {
	known, ids := n.directory.Records(), n.rootKeys.IDs()
	if next, _ := masterkeys.NextRootKey(known); next == "" || slices.Contains(ids, next) {
		return nil
	}
	return masterkeys.CheckRootKey(known.GetCluster(), &internalv1.NodeRecord{RootKeyIds: ids, LostRootKeyId: n.cfg.LostRootKey})
}

// rootKeyWatcher changes the cluster's root key once the nodes agree on another. Every node runs it, and one of them wins.
type rootKeyWatcher struct {
	*localNode
	catalog *catalog.Catalog
	admin   func() admin.Config
}

func (w *rootKeyWatcher) run(ctx context.Context) error {
	if w.rootKeys == nil && w.cfg.LostRootKey == "" {
		return nil
	}
	select {
	case <-w.registered:
	case <-ctx.Done():
		return nil
	}
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + w.cfg.Name, Procedure: "root-key"})
	logged, listLost := "", w.cfg.LostRootKey != ""
	w.directory.OnChange(ctx, func(known *internalv1.Directory) {
		current := known.GetCluster().GetRootKeyId()
		next, pending := masterkeys.NextRootKey(known)
		if pending != "" && pending != logged {
			w.log.Warn("the root key cannot be changed yet", "reason", pending)
		}
		logged = pending
		// retry fails only if the node is stopping.
		if next != current {
			_ = retry(ctx, w.log, "changing the root key", w.apply)
		} else if listLost && known.GetCluster().GetClusterId() != "" && current != w.cfg.LostRootKey {
			listLost = false
			_ = retry(ctx, w.log, "listing the credentials to reissue", w.logLost)
		}
	})
	return nil
}

func (w *rootKeyWatcher) apply(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, rootKeyTimeout)
	defer cancel()
	changed, err := w.catalog.ApplyRootKey(ctx)
	if changed {
		w.log.Info("changed the root key", "root_key_id", cmp.Or(w.rootKeys.IDs()...))
	}
	return err
}

// logLost logs the credentials whose master key is missing.
func (w *rootKeyWatcher) logLost(ctx context.Context) error {
	client, err := asOperator(w.admin(), "root-key")
	if err != nil {
		return err
	}
	count := 0
	for _, kind := range []adminv1.MasterKeyKind{adminv1.MasterKeyKind_MASTER_KEY_KIND_AWS, adminv1.MasterKeyKind_MASTER_KEY_KIND_SECRETS} {
		for req := (&adminv1.ScanDependentsRequest{Kind: kind}); ; {
			page, err := client.ScanDependents(ctx, req)
			if err != nil {
				return err
			}
			for _, d := range page.GetDependents() {
				if len(d.GetKeyIds()) > 0 {
					continue
				}
				if count++; count <= lostCredentialsLogged {
					w.log.Warn("a credential must be reissued", "tenant", d.GetTenant(), "name", d.GetCredential(), "advice", d.GetAdvice())
				}
			}
			if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
				break
			}
		}
	}
	w.log.Warn("the lost root key is no longer used: remove --lost-root-key, and reissue the credentials that 'flotilla master-key dependents' lists", "count", count)
	return nil
}
