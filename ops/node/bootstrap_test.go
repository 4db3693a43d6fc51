package node

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

func TestBootstrapDecision(t *testing.T) {
	t.Parallel()
	all := []string{"A", "B", "C"}
	empty := func(name, bootID string, founders ...string) joinResponse {
		return joinResponse{empty: &internalv1.GatherResponse{Name: name, BootId: bootID, Founders: founders}}
	}
	a, b, c := empty("a", "A", all...), empty("b", "B", all...), empty("c", "C", all...)
	for name, test := range map[string]struct {
		shown   []string
		answers []joinResponse
		waits   string
	}{
		"all agree":              {all, []joinResponse{c, a, b}, ""},
		"it is not listed":       {all, []joinResponse{b, c}, ""},
		"it has shown nothing":   {nil, []joinResponse{b, c}, "waiting for a to find the same nodes"},
		"a fourth one is silent": {all, []joinResponse{a, b, c, {address: "d:1", err: errors.New("no such host")}}, "waiting for d:1 (no such host)"},
		"one has two addresses":  {all, []joinResponse{a, b, b}, "leads to 2"},
		"two have one name":      {all, []joinResponse{a, b, empty("b", "C")}, `two nodes have the name "b"`},
		"one knows of another":   {all, []joinResponse{a, b, empty("c", "C", "0", "A", "B", "C")}, "waiting for c to find the same nodes"},
		"another one is first":   {all, []joinResponse{a, b, empty("0", "C")}, "waiting for 0 to create it"},
	} {
		_, err := decide("a", "A", 3, test.shown, test.answers)
		if test.waits == "" {
			require.NoError(t, err, name)
		} else {
			require.ErrorContains(t, err, test.waits, name)
		}
	}
}

// Nodes poll each other, decide and restart in random order, and some nodes are not in the join list. At most one of them may create the
// cluster.
func TestAtMostOneNodeBootstrapsTheCluster(t *testing.T) {
	t.Parallel()
	type gatherer struct {
		name, bootID string
		shown        []string
		answers      []joinResponse
		made         bool
	}
	rapid.Check(t, func(t *rapid.T) {
		nodes := make([]gatherer, rapid.IntRange(2, 4).Draw(t, "nodes"))
		for i, name := range rapid.Permutation([]string{"a", "b", "c", "d"}).Draw(t, "names")[:len(nodes)] {
			nodes[i] = gatherer{name: name, bootID: name}
		}
		inList, made := rapid.IntRange(2, len(nodes)).Draw(t, "listed"), 0
		for step := range 200 {
			g := &nodes[rapid.IntRange(0, len(nodes)-1).Draw(t, "node")]
			switch {
			case g.made:
			case rapid.IntRange(0, 40).Draw(t, "fate") == 20:
				*g = gatherer{name: g.name, bootID: fmt.Sprint(g.name, step)}
			case len(g.answers) < inList:
				other := nodes[len(g.answers)] // a node that has decided may briefly keep responding
				g.answers = append(g.answers, joinResponse{empty: &internalv1.GatherResponse{Name: other.name, BootId: other.bootID, Founders: other.shown}})
			default:
				var err error
				g.shown, err = decide(g.name, g.bootID, 2, g.shown, g.answers)
				if g.answers, g.made = nil, err == nil; g.made {
					made++
				}
			}
		}
		require.LessOrEqual(t, made, 1)
	})
}
