package harness

import (
	"context"
	"fmt"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// The settings for creating and filling namespaces.
const (
	// namespacesPerCall is the maximum batch size of CreateNamespaces.
	namespacesPerCall = 100
	namespaceCreators = 4
	NamespaceWriters  = 1024
	KeysPerNamespace  = 10
)

// NamespaceName returns the name of the namespace with index i.
func NamespaceName(i int) string { return fmt.Sprintf("bench-%07d", i) }

// NamespaceKey returns the key with index i in each namespace.
func NamespaceKey(i int) string { return fmt.Sprintf("key-%d", i) }

// FillNamespaces creates n namespaces and writes the keys of each.
func (b *Bench) FillNamespaces(ctx context.Context, client *flotilla.Client, n int) error {
	b.Progress.Begin("create namespaces", n, "namespaces")
	calls := (n + namespacesPerCall - 1) / namespacesPerCall
	err := InParallel(ctx, namespaceCreators, calls, func(ctx context.Context, call int) error {
		first := call * namespacesPerCall
		names := make([]string, min(namespacesPerCall, n-first))
		for i := range names {
			names[i] = NamespaceName(first + i)
		}
		if err := client.CreateNamespaces(ctx, names...); err != nil {
			return err
		}
		b.Progress.Add(len(names))
		return nil
	})
	if err != nil {
		return fmt.Errorf("create namespaces: %w", err)
	}
	b.Progress.End()

	value := make([]byte, b.Opts.ValueBytes)
	b.Progress.Begin("write their keys", n*KeysPerNamespace, "keys")
	err = InParallel(ctx, NamespaceWriters, n, func(ctx context.Context, i int) error {
		kv := client.Namespace(NamespaceName(i)).KV
		for k := range KeysPerNamespace {
			if _, err := kv.Put(ctx, NamespaceKey(k), value, nil); err != nil {
				return err
			}
		}
		b.Progress.Add(KeysPerNamespace)
		return nil
	})
	if err != nil {
		return fmt.Errorf("write the keys of namespaces: %w", err)
	}
	b.Progress.End()
	return nil
}
