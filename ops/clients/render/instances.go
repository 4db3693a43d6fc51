package render

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// instanceValues converts a service's successive lists to template values. It reuses the values of unchanged instances, so that a
// change to a large service does not build and compare all of them again.
type instanceValues struct {
	last map[string]instanceValue // by instance ID
}

type instanceValue struct {
	instance *flotilla.Instance
	value    map[string]any
}

// healthy returns the instances that are not critical, sorted by address and port. They are not sorted by ID, because a restarted
// instance often has a new ID, and that must not change the order. If two instances share an address and port, as happens until
// the old instance's lease expires, only the newer one is kept.
func (v *instanceValues) healthy(instances []flotilla.Instance) []any {
	working := make([]*flotilla.Instance, 0, len(instances))
	for n := range instances {
		if instances[n].Health != flotilla.HealthCritical {
			working = append(working, &instances[n])
		}
	}
	slices.SortFunc(working, func(a, b *flotilla.Instance) int {
		if order := strings.Compare(a.Address, b.Address); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(a.Port, b.Port), b.Since.Compare(a.Since), strings.Compare(a.ID, b.ID))
	})
	working = slices.CompactFunc(working, func(a, b *flotilla.Instance) bool { return a.Address == b.Address && a.Port == b.Port })

	list, current := make([]any, len(working)), make(map[string]instanceValue, len(working))
	for n, i := range working {
		known, ok := v.last[i.ID]
		if !ok || !rendersAlike(known.instance, i) {
			known.value = valueOfInstance(i)
		}
		list[n], current[i.ID] = known.value, instanceValue{i, known.value}
	}
	v.last = current
	return list
}

// rendersAlike reports whether valueOfInstance returns equal values for two instances with the same ID.
func rendersAlike(a, b *flotilla.Instance) bool {
	return a.Address == b.Address && a.Port == b.Port && a.Zone == b.Zone && a.Weight == b.Weight && a.Version == b.Version &&
		a.Doubtful == b.Doubtful && a.Health == b.Health && maps.Equal(a.Metadata, b.Metadata)
}

func valueOfInstance(i *flotilla.Instance) map[string]any {
	metadata := make(map[string]any, len(i.Metadata))
	for name, value := range i.Metadata {
		metadata[name] = value
	}
	return map[string]any{
		"ID": i.ID, "Address": i.Address, "Port": int64(i.Port), "HostPort": net.JoinHostPort(i.Address, strconv.Itoa(i.Port)),
		"Zone": i.Zone, "Weight": int64(i.Weight), "Version": i.Version, "Metadata": metadata, "Doubtful": i.Doubtful,
		"Health": strings.ToLower(strings.TrimPrefix(i.Health.String(), "HEALTH_")),
	}
}
