package harness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// DevInfo is what `flotilla dev` writes to dev.json.
type DevInfo struct {
	APIURL    string `json:"api_url"`
	OpsURL    string `json:"ops_url"`
	Namespace string `json:"namespace"`
	APIKey    string `json:"api_key"`
}

// NewFlotillaSide configures a `flotilla dev` server with default settings, or a cluster if -nodes is above 1. It starts nothing.
func NewFlotillaSide(o *Options, path, dir string) (*Side, error) {
	if o.Nodes > 1 {
		return NewFlotillaCluster(o, path, dir)
	}
	api, err := FreeAddress()
	if err != nil {
		return nil, err
	}
	ops, err := FreeAddress()
	if err != nil {
		return nil, err
	}
	etcd, err := FreeAddress()
	if err != nil {
		return nil, err
	}
	data := filepath.Join(dir, "data")
	s := &Server{
		Name: "flotilla", Dir: dir, Path: path,
		Args: []string{"dev", "--data-dir", data, "--listen-api", api, "--listen-etcd", etcd, "--listen-ops", ops},
		// Keep the node from changing the user's CLI context file.
		env: append(serverEnv(o), "XDG_CONFIG_HOME="+dir),
	}
	info := func() (DevInfo, error) { return ReadDevInfo(data) }
	s.Probe = func(ctx context.Context) error { return ProbeFlotilla(ctx, info) }
	return &Side{
		Name: s.Name, Server: s,
		EtcdAddress: etcd,
		connect: func() (Target, error) {
			if o.API == APIEtcd {
				return ConnectEtcd(etcd)
			}
			client, info, err := ConnectFlotilla(info)
			if err != nil {
				return nil, err
			}
			return NewFlotillaTarget(client, info.Namespace), nil
		},
		ProfileURL: func() (string, error) {
			info, err := info()
			return info.OpsURL + "/debug/pprof/profile", err
		},
	}, nil
}

// ReadDevInfo reads the addresses and credentials of a development server.
func ReadDevInfo(dataDir string) (DevInfo, error) {
	var info DevInfo
	data, err := os.ReadFile(filepath.Join(dataDir, "dev.json"))
	if err != nil {
		return info, err
	}
	return info, json.Unmarshal(data, &info)
}

// ConnectFlotilla connects to the server that readInfo describes.
func ConnectFlotilla(readInfo func() (DevInfo, error)) (*flotilla.Client, DevInfo, error) {
	info, err := readInfo()
	if err != nil {
		return nil, info, err
	}
	client, err := flotilla.New(flotilla.Config{URL: info.APIURL, APIKey: info.APIKey})
	return client, info, err
}

// RunFlotilla starts a dedicated Flotilla server with additional flags, and a client. The caller must close both.
func (b *Bench) RunFlotilla(ctx context.Context, name string, flags ...string) (*Side, *flotilla.Client, DevInfo, error) {
	s, err := b.MakeSide(name, b.Opts.FlotillaPath, NewFlotillaSide)
	if err != nil {
		return nil, nil, DevInfo{}, err
	}
	s.Server.Args = append(s.Server.Args, flags...)
	if _, err = s.Server.Start(ctx); err != nil {
		s.Close()
		return nil, nil, DevInfo{}, err
	}
	client, info, err := ConnectFlotilla(func() (DevInfo, error) { return ReadDevInfo(filepath.Join(s.Server.Dir, "data")) })
	if err != nil {
		s.Close()
	}
	return s, client, info, err
}

// ProbeFlotilla succeeds once a read returns a value or "not found".
func ProbeFlotilla(ctx context.Context, readInfo func() (DevInfo, error)) error {
	info, err := readInfo()
	if err != nil {
		return err
	}
	client, err := flotilla.New(flotilla.Config{URL: info.APIURL, APIKey: info.APIKey, AttemptsMax: 1})
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = client.Namespace(info.Namespace).KV.Get(ctx, "probe", nil)
	if errors.Is(err, flotilla.ErrKeyNotFound) {
		return nil
	}
	return err
}

// FlotillaTarget implements Target with the Flotilla Go SDK.
type FlotillaTarget struct {
	client *flotilla.Client
	Ns     *flotilla.Namespace
	KV     *flotilla.KV
	// FillTTL, if set, returns the TTL for the keys of a Fill.
	FillTTL func() time.Duration
}

// NewFlotillaTarget returns a Target for one namespace.
func NewFlotillaTarget(client *flotilla.Client, namespace string) *FlotillaTarget {
	ns := client.Namespace(namespace)
	return &FlotillaTarget{client: client, Ns: ns, KV: ns.KV}
}

// Put implements Target.
func (t *FlotillaTarget) Put(ctx context.Context, key string, value []byte) (uint64, error) {
	put, err := t.KV.Put(ctx, key, value, nil)
	if err != nil {
		return 0, err
	}
	return put.Revision, nil
}

// Get implements Target.
func (t *FlotillaTarget) Get(ctx context.Context, key string, serializable bool) (Found, error) {
	var opts *flotilla.GetOptions
	if serializable {
		opts = &flotilla.GetOptions{Serializable: true}
	}
	kv, err := t.KV.Get(ctx, key, opts)
	if err != nil {
		return Found{}, err
	}
	return Found{Revision: kv.ModRevision, Bytes: len(kv.Value)}, nil
}

// Range implements Target.
func (t *FlotillaTarget) Range(ctx context.Context, start, end string) (keys int, err error) {
	for _, err := range t.KV.Range(ctx, flotilla.KeyRange{Start: start, End: end}, nil) {
		if err != nil {
			return 0, err
		}
		keys++
	}
	return keys, nil
}

// Swap implements Target.
func (t *FlotillaTarget) Swap(ctx context.Context, key string, value []byte, known uint64) (uint64, error) {
	result, err := t.KV.Txn(ctx, flotilla.Txn{
		If:   []flotilla.Condition{flotilla.IfModRevision(key, flotilla.Equal, known)},
		Then: []flotilla.Op{flotilla.OpPut(key, value, nil)},
	})
	if err != nil {
		return 0, err
	}
	if !result.Succeeded {
		return 0, fmt.Errorf("key %s is not at revision %d", key, known)
	}
	return result.Revision, nil
}

// Fill writes all keys in one transaction.
func (t *FlotillaTarget) Fill(ctx context.Context, pairs []Pair) error {
	var opts flotilla.PutOptions
	if t.FillTTL != nil {
		opts.TTL = t.FillTTL()
	}
	ops := make([]flotilla.Op, len(pairs))
	for i, p := range pairs {
		ops[i] = flotilla.OpPut(p.key, p.value, &opts)
	}
	_, err := t.KV.Txn(ctx, flotilla.Txn{Then: ops})
	return err
}

// Watch implements Target.
func (t *FlotillaTarget) Watch(ctx context.Context, key string, from uint64, changed func(revision uint64)) error {
	for event, err := range t.KV.Watch(ctx, flotilla.OneKey(key), &flotilla.WatchOptions{From: from}) {
		if err != nil {
			return err
		}
		changed(event.KV.ModRevision)
	}
	return ctx.Err()
}

// Close implements Target.
func (t *FlotillaTarget) Close() error { return t.client.Close() }

// ConnectOnce creates a client without retries, so that every rejection is counted.
func ConnectOnce(url, key string) (*flotilla.Client, error) {
	return flotilla.New(flotilla.Config{URL: url, APIKey: key, AttemptsMax: 1})
}
