package clients

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// gatewayTarget uses the JSON gateway of etcd, which is its only HTTP API. The embedded target only preloads keys.
type gatewayTarget struct {
	harness.Target
	httpCaller
}

// object is a JSON request. Byte slices become base64, as the gateway expects.
type object = map[string]any

// gatewayResponse has the fields of all responses that the workloads use.
type gatewayResponse struct {
	Header struct {
		Revision uint64 `json:"revision,string"`
	} `json:"header"`
	KVs []struct {
		Revision uint64 `json:"mod_revision,string"`
		Value    []byte `json:"value"`
	} `json:"kvs"`
	Succeeded bool   `json:"succeeded"`
	Lease     string `json:"ID"`
	Key       []byte `json:"key"`
}

func newGatewayTarget(client harness.Target, url string) *gatewayTarget {
	return &gatewayTarget{client, newHTTPCaller(url, "")}
}

func (t *gatewayTarget) post(ctx context.Context, path string, request object) (response gatewayResponse, err error) {
	content, err := json.Marshal(request)
	if err != nil {
		return response, err
	}
	if _, content, err = t.call(ctx, http.MethodPost, "/v3/"+path, "", content); err == nil {
		err = json.Unmarshal(content, &response)
	}
	return response, err
}

// Put implements harness.Target.
func (t *gatewayTarget) Put(ctx context.Context, key string, value []byte) (uint64, error) {
	got, err := t.post(ctx, "kv/put", object{"key": []byte(key), "value": value})
	return got.Header.Revision, err
}

// Get implements harness.Target.
func (t *gatewayTarget) Get(ctx context.Context, key string, serializable bool) (harness.Found, error) {
	got, err := t.post(ctx, "kv/range", object{"key": []byte(key), "serializable": serializable})
	if err != nil {
		return harness.Found{}, err
	}
	if len(got.KVs) != 1 {
		return harness.Found{}, fmt.Errorf("key %s does not exist", key)
	}
	return harness.Found{Revision: got.KVs[0].Revision, Bytes: len(got.KVs[0].Value)}, nil
}

// Range implements harness.Target.
func (t *gatewayTarget) Range(ctx context.Context, start, end string) (int, error) {
	got, err := t.post(ctx, "kv/range", object{"key": []byte(start), "range_end": []byte(end)})
	return len(got.KVs), err
}

// Swap implements harness.Target.
func (t *gatewayTarget) Swap(ctx context.Context, key string, value []byte, known uint64) (uint64, error) {
	got, err := t.post(ctx, "kv/txn", object{
		"compare": []object{{"key": []byte(key), "target": "MOD", "mod_revision": known}},
		"success": []object{{"request_put": object{"key": []byte(key), "value": value}}},
	})
	if err == nil && !got.Succeeded {
		err = fmt.Errorf("key %s is not at revision %d", key, known)
	}
	return got.Header.Revision, err
}

// HoldLease implements harness.Target. The lease is not renewed, and lasts longer than a case.
func (t *gatewayTarget) HoldLease(ctx context.Context) (harness.HeldLease, error) {
	const ttlSeconds = 3600
	got, err := t.post(ctx, "lease/grant", object{"TTL": ttlSeconds})
	return &gatewayLock{target: t, lease: got.Lease}, err
}

// Close implements harness.Target.
func (t *gatewayTarget) Close() error {
	t.client.CloseIdleConnections()
	return t.Target.Close()
}

// gatewayLock implements harness.HeldLease.
type gatewayLock struct {
	target *gatewayTarget
	lease  string
	key    []byte // of the lock that is held
}

func (l *gatewayLock) Lock(ctx context.Context, name string) (token uint64, err error) {
	got, err := l.target.post(ctx, "lock/lock", object{"name": []byte(name), "lease": l.lease})
	l.key = got.Key
	return got.Header.Revision, err
}

func (l *gatewayLock) Unlock(ctx context.Context) error {
	_, err := l.target.post(ctx, "lock/unlock", object{"key": l.key})
	return err
}

func (l *gatewayLock) Close(ctx context.Context) error {
	_, err := l.target.post(ctx, "lease/revoke", object{"ID": l.lease})
	return err
}
