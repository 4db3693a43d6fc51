package kv

import (
	"context"
	"errors"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// exportBatchKeys is the number of keys whose expiry times are read concurrently.
const exportBatchKeys = 64

func newExportCommand(env *term.Env) *cobra.Command {
	var prefix string
	cmd := &cobra.Command{
		Use: "export", Short: "Export keys and values as JSON lines",
		Long: `Prints one line of JSON per key, all from the same revision. A key with a TTL or a lease also has
"lease" and "expires_at" fields.`,
		Example: "  $ flotilla kv export > keys.jsonl\n  $ flotilla kv import keys.jsonl --namespace staging",
	}
	cmd.Flags().StringVar(&prefix, "prefix", "", "include only keys with this prefix")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		count := output.NewCounter(env, "keys")
		var batch []*flotilla.KeyValue
		for found, err := range ns.KV.Range(ctx, flotilla.KeyRange{Prefix: prefix}, nil) {
			if err != nil {
				return err
			}
			if batch = append(batch, found); len(batch) == exportBatchKeys {
				if err := exportKeys(ctx, env, ns.KV, batch); err != nil {
					return err
				}
				count.Add(len(batch))
				batch = batch[:0]
			}
		}
		return exportKeys(ctx, env, ns.KV, batch)
	})
}

func exportKeys(ctx context.Context, env *term.Env, kv *flotilla.KV, keys []*flotilla.KeyValue) error {
	expiries := make([]time.Time, len(keys))
	group, ctx := errgroup.WithContext(ctx)
	for i, key := range keys {
		if key.Lease != 0 {
			group.Go(func() (err error) {
				expiries[i], err = expiryOf(ctx, kv, key.Key)
				return err
			})
		}
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for i, key := range keys {
		if expiries[i].IsZero() {
			key.Lease = 0 // it may have been removed during the export
		}
		line := keyJSON(key)
		if utf8.Valid(key.Value) { // include empty values
			line = append(slices.DeleteFunc(line, func(m output.Member) bool { return m.Name == "value?" }), output.Member{"value", key.Value})
		}
		if key.Lease != 0 {
			line = append(line, output.Member{"expires_at", expiries[i].UTC().Format(time.RFC3339Nano)})
		}
		if err := output.JSON(env.Out, line); err != nil {
			return err
		}
	}
	return nil
}

// expiryOf returns the time at which a key expires, or the zero time if it does not. A deleted key counts as expired.
func expiryOf(ctx context.Context, kv *flotilla.KV, key string) (time.Time, error) {
	now := time.Now()
	read, err := kv.GetWithTTL(ctx, key)
	if errors.Is(err, flotilla.ErrKeyNotFound) {
		return now, nil
	}
	if err != nil || !read.Expires {
		return time.Time{}, err
	}
	return now.Add(read.RemainingTTL), nil
}
