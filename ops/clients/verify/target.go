package verify

import (
	"errors"
	"slices"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A Target holds the clients for the nodes under test.
type Target struct {
	cfg flotilla.Config
	// clients and pinned each have one client per node. A client in clients tries its own node first, and can fail over to the
	// others. A client in pinned uses only its own node, so that every node keeps receiving calls.
	clients, pinned []*flotilla.Client
}

// Connect creates clients for each of cfg.URLs.
func Connect(cfg flotilla.Config) (*Target, error) {
	if len(cfg.URLs) == 0 {
		return nil, errors.New("there is no URL to check")
	}
	cfg.KeepURLOrder = true
	t := &Target{cfg: cfg}
	for i := range cfg.URLs {
		for to, urls := range map[*[]*flotilla.Client][]string{&t.clients: t.urls(i), &t.pinned: t.urls(i)[:1]} {
			cfg.URLs = urls
			client, err := flotilla.New(cfg)
			if err != nil {
				t.Close()
				return nil, err
			}
			*to = append(*to, client)
		}
	}
	return t, nil
}

// Close closes all clients, which cancels their calls.
func (t *Target) Close() {
	for _, client := range slices.Concat(t.clients, t.pinned) {
		_ = client.Close()
	}
}

// urls returns the URLs of all nodes, rotated so that the list starts with the node at the given index.
func (t *Target) urls(first int) []string {
	return slices.Concat(t.cfg.URLs[first:], t.cfg.URLs[:first])
}

// A Stage is the environment in which a Part runs.
type Stage struct {
	Target *Target
	// Namespace must exist, and must not have been used by another part of the same kind.
	Namespace string
	// Seed seeds the random choice of calls.
	Seed uint64
	// Rate is the part's approximate maximum number of calls per second. 0 means no limit.
	Rate float64
}
