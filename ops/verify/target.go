package verify

import (
	"errors"
	"slices"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A Target is the nodes that are checked.
type Target struct {
	cfg flotilla.Config
	// clients begin with one node each and go on to others. pinned know of one node alone, so they also ask those that do not lead.
	clients, pinned []*flotilla.Client
}

// Connect makes clients for each of cfg.URLs.
func Connect(cfg flotilla.Config) (*Target, error) {
	if len(cfg.URLs) == 0 {
		return nil, errors.New("there is no URL to check")
	}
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

// Close ends all calls.
func (t *Target) Close() {
	for _, client := range slices.Concat(t.clients, t.pinned) {
		_ = client.Close()
	}
}

// urls are those of all nodes, beginning with one.
func (t *Target) urls(first int) []string {
	return slices.Concat(t.cfg.URLs[first:], t.cfg.URLs[:first])
}

// A Stage is where a Part works.
type Stage struct {
	Target *Target
	// Namespace exists, and no other part of the same kind has used it.
	Namespace string
	// Seed chooses the calls.
	Seed uint64
	// Rate is about how many calls it makes in a second at most; 0 is no limit.
	Rate float64
}
