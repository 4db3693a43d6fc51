package render

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A dependency is something that a template has asked for.
type dependency struct {
	kind kind
	name string
}

func (d dependency) String() string { return fmt.Sprintf("%s %q", d.kind, d.name) }

type kind string

// The kinds of dependencies, with their values.
const (
	kindKey      kind = "the key"                      // a string, or nil
	kindKeys     kind = "the keys with the prefix"     // a list of tables
	kindConfig   kind = "the configuration document"   // a document, or nil
	kindService  kind = "the service"                  // a list of tables
	kindServices kind = "the services with the prefix" // a list of names
)

// A document is a configuration document: as it was published, and what it means.
type document struct {
	text  string
	value any
}

// A follower publishes the whole value of a dependency (W1), and again after each change, until it fails or the context ends.
// It publishes nothing during an outage.
type follower func(ctx context.Context, d dependency, publish func(any)) error

const (
	// servicesEvery is how often the names of services are listed, which cannot be watched.
	servicesEvery = 5 * time.Second
	// keysBytesMax is how much the keys under one prefix may take.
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
		if !read { // the watch has everything after this revision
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
	for served, err := range configs.Observe(ctx, []string{name}, serve) {
		if err != nil {
			return err
		}
		version := served[name]
		if version == nil {
			publish(nil)
			continue
		}
		found := document{text: string(version.Body), value: string(version.Body)}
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
	for instances, err := range registry.Watch(ctx, name) {
		if err != nil {
			return err
		}
		publish(healthy(instances))
	}
	return ctx.Err()
}

// healthy returns the instances that are not critical, by address and port. An instance that starts again often has a new id,
// and must not change the order. Two at one address, as while the lease of the former lasts, count once.
func healthy(instances []flotilla.Instance) []any {
	instances = slices.DeleteFunc(slices.Clone(instances), func(i flotilla.Instance) bool { return i.Health == flotilla.HealthCritical })
	slices.SortStableFunc(instances, func(a, b flotilla.Instance) int {
		return cmp.Or(cmp.Compare(a.Address, b.Address), cmp.Compare(a.Port, b.Port), b.Since.Compare(a.Since))
	})
	instances = slices.CompactFunc(instances, func(a, b flotilla.Instance) bool { return a.Address == b.Address && a.Port == b.Port })
	list := make([]any, len(instances))
	for n, i := range instances {
		metadata := make(map[string]any, len(i.Metadata))
		for name, value := range i.Metadata {
			metadata[name] = value
		}
		list[n] = map[string]any{
			"ID": i.ID, "Address": i.Address, "Port": int64(i.Port), "HostPort": net.JoinHostPort(i.Address, strconv.Itoa(i.Port)),
			"Zone": i.Zone, "Weight": int64(i.Weight), "Version": i.Version, "Metadata": metadata, "Doubtful": i.Doubtful,
			"Health": strings.ToLower(strings.TrimPrefix(i.Health.String(), "HEALTH_")),
		}
	}
	return list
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
