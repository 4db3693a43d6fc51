package masterkeys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// CheckRootKey returns an error if a node can neither unwrap the cluster's master keys, nor has declared their root key lost.
func CheckRootKey(cluster *internalv1.ClusterRecord, node *internalv1.NodeRecord) error {
	id, has := cluster.GetRootKeyId(), node.GetRootKeyIds()
	if id == "" || id == node.GetLostRootKeyId() || slices.Contains(has, id) {
		return nil
	}
	found := "--root-key-file is not set"
	if len(has) > 0 {
		found = "--root-key-file contains only " + strings.Join(has, ", ")
	}
	return fmt.Errorf("the cluster requires the root key %s, but %s: use the cluster's key file, or see 'flotilla master-key --help' if it is lost", id, found)
}

// NextRootKey returns the root key that the cluster should use, or "" for none. That is the first key of every node, once all
// nodes agree. Until then it is the current key, and pending says why.
func NextRootKey(d *internalv1.Directory) (id, pending string) {
	current, lost := d.GetCluster().GetRootKeyId(), false
	var holders []string
	byFirst := make(map[string][]string)
	for _, node := range d.GetNodes() {
		if node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		id = cmp.Or(node.GetRootKeyIds()...)
		byFirst[id] = append(byFirst[id], node.GetName())
		if current != "" && node.GetLostRootKeyId() == current {
			lost = true
		} else {
			holders = append(holders, node.GetName())
		}
	}
	sorted := func(names []string) string { return strings.Join(slices.Sorted(slices.Values(names)), ", ") }
	switch {
	case len(byFirst) == 0:
		return current, ""
	case lost && len(holders) > 0:
		return current, "the root key is declared lost, but not on " + sorted(holders)
	case len(byFirst) > 1:
		var groups []string
		for _, first := range slices.Sorted(maps.Keys(byFirst)) {
			groups = append(groups, cmp.Or(first, "none")+" on "+sorted(byFirst[first]))
		}
		return current, "the nodes' first root keys differ: " + strings.Join(groups, "; ")
	}
	return id, ""
}

// ApplyRootKey switches the cluster to NextRootKey, and reports whether it did. If every node has declared the current root
// key lost, it replaces the master keys. A join rewrites the cluster's record, so no node can be overlooked.
func (c *Manager) ApplyRootKey(ctx context.Context) (changed bool, err error) {
	err = c.cluster.ChangeRecords(ctx, func(records *cluster.Records, t *cluster.Change) (subject, detail string, err error) {
		current := records.Directory.GetCluster().GetRootKeyId()
		next, _ := NextRootKey(records.Directory)
		if changed = next != current; !changed {
			return "", "", nil
		}
		ring, err := c.readWrappedKeyring(ctx)
		if err != nil {
			return "", "", err
		}
		ring.cluster = proto.CloneOf(records.Directory.GetCluster())
		ring.cluster.RootKeyId, detail = next, "master keys wrapped with the root key "+next
		if isRootKeyLost(records.Directory) {
			ring.replaceLost()
			detail = fmt.Sprintf("master keys replaced, because the root key %s was lost; new root key: %s", current, cmp.Or(next, "none"))
		} else if err := ring.unwrap(c.rootKeys); err != nil {
			return "", "", err
		}
		t.PutCluster(ring.cluster)
		return store.KeyringKey, detail, ring.write(t.Txn(), c.rootKeys)
	})
	return changed && err == nil, err
}

func isRootKeyLost(d *internalv1.Directory) bool {
	id := d.GetCluster().GetRootKeyId()
	for _, node := range d.GetNodes() {
		if node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED && node.GetLostRootKeyId() != id {
			return false
		}
	}
	return id != ""
}

func (r *Keyring) replaceLost() {
	r.untrackedLost = r.untrackedLost || slices.ContainsFunc(r.keys[kindAWS], (*masterKey).isUntracked)
	for kind, keys := range r.keys {
		if r.keys[kind] = nil; len(keys) > 0 {
			r.generate(kind)
		}
	}
}

// explainRootKey describes a failure to wrap or unwrap. Only a node with --lost-root-key serves without the root key.
func explainRootKey(err error) error {
	if errors.As(err, new(*secrets.MissingRootKeyError)) {
		return &refusal.Error{
			Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, Message: err.Error(),
			Advice: "an operator must restore the key file, or restart every node with --lost-root-key",
		}
	}
	return fmt.Errorf("unwrap a master key: %w", err)
}
