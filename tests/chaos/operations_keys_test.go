package chaos

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// retiredKey is the description of the API keys that retireKey creates.
const retiredKey = "retired soon"

// A keyring is an HTTP client that sends the newest API key with each request. After a rotation, a workload therefore uses the new key to
// renew or release the locks, leases and messages that it acquired with the old key.
type keyring struct {
	*http.Client
	newest atomic.Pointer[string]
}

func newKeyring(key string) *keyring {
	k := &keyring{Client: http2Client()}
	k.newest.Store(&key)
	return k
}

func (k *keyring) Do(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.Header.Set("Authorization", "Bearer "+*k.newest.Load())
	return k.Client.Do(req)
}

// rotateKey rotates the API key that the verification workloads use. They switch to the new key at once. The old key stays valid, because
// open streams still use it.
func (o *operator) rotateKey() {
	keys, err := o.client.APIKeys(o.c.t.Context())
	if i := slices.IndexFunc(keys, func(k flotilla.APIKeyInfo) bool { return k.ReplacedBy == "" && k.Description != retiredKey }); i >= 0 {
		var secret string
		if _, _, secret, err = o.client.RotateAPIKey(o.c.t.Context(), keys[i].ID, time.Hour); err == nil {
			o.keys.newest.Store(&secret)
		}
	}
	o.c.logf("rotate the key of the models: %v", err)
}

// retireKey rotates an API key with a short overlap period. Every node must eventually reject the old key. The new key must be able to
// renew a lease that was granted with the old key.
func (o *operator) retireKey() {
	ctx, namespace := o.c.t.Context(), pick(o.random, "keys", "watches")
	var lease *flotilla.GrantResult
	var next string
	key, old, err := o.client.CreateAPIKey(ctx, flotilla.APIKeySpec{Description: retiredKey})
	if err == nil {
		err = o.callWith(old, o.random.IntN(len(o.c.Nodes)), func(ctx context.Context, client *flotilla.Client) (err error) {
			lease, err = client.Namespace(namespace).Leases.Grant(ctx, time.Hour, nil)
			return err
		})
	}
	if err == nil {
		_, _, next, err = o.client.RotateAPIKey(ctx, key.ID, time.Second)
	}
	if o.c.logf("retire the key %s: %v", key.ID, err); err == nil { // the check waits for faults to end, so it must not block the operator
		o.running.Go(func() { o.checkRetired(key.ID, old, next, namespace, lease.ID) })
	}
}

func (o *operator) checkRetired(id, old, next, namespace string, lease int64) {
	renew := func(ctx context.Context, client *flotilla.Client) error {
		ttls, err := client.Namespace(namespace).Leases.KeepAlive(ctx, lease)
		if err == nil && ttls[0] == 0 {
			o.c.t.Errorf("violated: the lease of the key %s is lost", id)
		}
		return err
	}
	for node := range o.c.Nodes {
		if !poll(healMax, func() bool { return errors.Is(o.callWith(old, node, renew), flotilla.ErrUnauthenticated) }) {
			o.c.t.Errorf("violated: n%d does not reject the expired key %s", node+1, id)
		}
		var err error
		poll(healMax, func() bool {
			err = o.callWith(next, node, renew)
			return err == nil || errors.Is(err, flotilla.ErrUnauthenticated)
		})
		if err != nil {
			o.c.t.Errorf("violated: n%d rejects the successor of the key %s: %v", node+1, id, err)
		}
	}
}

// callWith makes a call with a new client that connects to only one node.
func (o *operator) callWith(key string, node int, call func(context.Context, *flotilla.Client) error) error {
	client, err := flotilla.New(flotilla.Config{URL: o.urls[node], APIKey: key, DialContext: process.Dial})
	if err != nil {
		return err
	}
	defer client.Close()
	return call(o.c.t.Context(), client)
}
