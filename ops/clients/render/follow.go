package render

import (
	"context"
	"fmt"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A dependency is a key, prefix, document or service that a template reads.
type dependency struct {
	kind kind
	name string
}

func (d dependency) String() string { return fmt.Sprintf("%s %q", d.kind, d.name) }

type kind string

// These are the kinds of dependencies. The comment on each gives the type of its value.
const (
	kindKey      kind = "the key"                      // the value is a string, or nil
	kindKeys     kind = "the keys with the prefix"     // the value is a list of maps
	kindConfig   kind = "the configuration document"   // the value is a document, or nil
	kindService  kind = "the service"                  // the value is a list of maps
	kindServices kind = "the services with the prefix" // the value is a list of names
)

// A document holds the published text of a configuration document, and its parsed value.
type document struct {
	text    string
	value   any
	version uint64
	// use reports how the files have handled the version. It may be nil.
	use *documentUse
}

// A follower watches a dependency. It publishes the complete value (W1) initially and after each change, until it fails or the
// context is done. It publishes nothing during an outage.
type follower func(ctx context.Context, d dependency, publish func(any)) error

const (
	// servicesEvery is the polling interval for the list of service names, which cannot be watched.
	servicesEvery = 5 * time.Second
	// keysBytesMax limits the total size of the keys under one prefix.
	keysBytesMax = outputBytesMax
)

// followIn returns the follower for a namespace.
func followIn(ns *flotilla.Namespace, serve *flotilla.ServeOptions) follower {
	return func(ctx context.Context, d dependency, publish func(any)) error {
		switch d.kind {
		case kindKey:
			return followKey(ctx, ns.KV, d.name, publish)
		case kindKeys:
			return followKeys(ctx, ns.KV, d.name, publish)
		case kindConfig:
			return followConfig(ctx, ns.Configs, d.name, serve, publish)
		case kindService:
			return followService(ctx, ns.Registry, d.name, publish)
		default:
			return followServices(ctx, ns.Registry, d.name, publish)
		}
	}
}

func followKey(ctx context.Context, kv *flotilla.KV, key string, publish func(any)) error {
	only, read := flotilla.KeyRange{Start: key, End: key + "\x00"}, false
	for batch, err := range kv.WatchBatches(ctx, only, nil) {
		if err != nil {
			return err
		}
		var value any
		if !read { // read the initial value; the watch delivers all changes after this revision
			for found, err := range kv.Range(ctx, only, &flotilla.RangeOptions{Revision: batch.Revision}) {
				if err != nil {
					return err
				}
				value = string(found.Value)
			}
		} else if len(batch.Events) == 0 {
			continue
		} else if last := batch.Events[len(batch.Events)-1]; !last.Deleted {
			value = string(last.KV.Value)
		}
		read = true
		publish(value)
	}
	return ctx.Err()
}

func followKeys(ctx context.Context, kv *flotilla.KV, prefix string, publish func(any)) error {
	live, err := kv.Live(ctx, prefix, &flotilla.LiveOptions{BytesMax: keysBytesMax})
	if err != nil {
		return err
	}
	defer live.Close()
	for {
		changed, entries := live.Changed(), live.Entries()
		if err := live.Err(); err != nil {
			return err
		}
		list := make([]any, len(entries))
		for i, entry := range entries {
			list[i] = map[string]any{"Key": entry.Key, "Name": entry.Key[len(prefix):], "Value": string(entry.Value)}
		}
		publish(list)
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func followConfig(ctx context.Context, configs *flotilla.Configs, name string, serve *flotilla.ServeOptions, publish func(any)) error {
	use := &documentUse{name: name, files: map[*file]fileUse{}}
	reporting := *serve
	reporting.Reporter = &use.reporter
	for served, err := range configs.Observe(ctx, []string{name}, &reporting) {
		if err != nil {
			return err
		}
		version := served[name]
		if version == nil {
			publish(nil)
			continue
		}
		found := document{text: string(version.Body), value: string(version.Body), version: version.Version, use: use}
		if version.JSON() != nil {
			if found.value, err = valueOf(version); err != nil {
				return err
			}
		}
		publish(found)
	}
	return ctx.Err()
}

func followService(ctx context.Context, registry *flotilla.Registry, name string, publish func(any)) error {
	var values instanceValues
	for instances, err := range registry.Watch(ctx, name) {
		if err != nil {
			return err
		}
		publish(values.healthy(instances))
	}
	return ctx.Err()
}

func followServices(ctx context.Context, registry *flotilla.Registry, prefix string, publish func(any)) error {
	tick := time.NewTicker(servicesEvery)
	defer tick.Stop()
	for {
		names := []any{}
		for info, err := range registry.Services(ctx, prefix) {
			if err != nil {
				return err
			}
			if info.Healthy > 0 {
				names = append(names, info.Name)
			}
			if len(names) > dependenciesMax {
				return fmt.Errorf("more than %d services match: use a longer prefix", dependenciesMax)
			}
		}
		publish(names)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
