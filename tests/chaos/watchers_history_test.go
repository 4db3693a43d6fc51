package chaos

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A watchView is a service with a filter, or a document as one audience gets it.
type watchView struct {
	// Kind is "service", "document" for both forms of a document, or "value" for a typed watch.
	Kind   string `json:"kind"`
	Of     string `json:"of"`
	Filter struct {
		Healthy  bool              `json:"healthy,omitempty"`
		Zone     string            `json:"zone,omitempty"`
		Metadata map[string]string `json:"metadata,omitempty"`
	} `json:"filter"`
	Audience struct {
		Subject string            `json:"subject,omitempty"`
		Labels  map[string]string `json:"labels,omitempty"`
	} `json:"audience"`

	// states has the result of a one-time read after each write.
	states []string
}

func parseView(t *testing.T, text string) *watchView {
	t.Helper()
	view := &watchView{}
	require.NoError(t, json.Unmarshal([]byte(text), view))
	return view
}

func (v *watchView) latest() string { return v.states[len(v.states)-1] }

type watcher struct {
	*watchView
	Name string `json:"name"`
	Slow bool   `json:"slow"`

	// position is the earliest state of the view that explains everything that the watcher has yielded, or -1 before the first.
	position int
	// allowed, if it is not 0, is the number of states that the view had when the watcher lost its permission.
	allowed int
}

// yields collects the output of all programs by name.
type yields struct {
	mu     sync.Mutex
	states map[string][]string
}

func (y *yields) add(name, state string) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.states[name] = append(y.states[name], state)
}

func (y *yields) take(name string) []string {
	y.mu.Lock()
	defer y.mu.Unlock()
	defer delete(y.states, name)
	return y.states[name]
}

// check requires that each state is one that the server has had, and is not older than the state before it.
func (w *watcher) check(t *testing.T, yielded []string) {
	t.Helper()
	for _, state := range yielded {
		from := max(w.position, 0)
		found := slices.Index(w.states[from:], state)
		if found < 0 {
			require.Negative(t, slices.Index(w.states, state), "%s went back from state %d", w.Name, w.position)
			require.Equal(t, w.states[min(from+1, len(w.states)-1)], state,
				"%s yielded a state that the server never had; it is compared with the state after %d of %d", w.Name, w.position, len(w.states))
		}
		w.position = from + found
		if w.allowed > 0 {
			require.Less(t, w.position, w.allowed, "%s got a state from after it had lost its permission", w.Name)
		}
	}
}

var healthNotes = regexp.MustCompile(`#.*`)

// converge checks the watcher until it has the latest state. A changed note alone need not reach it.
func (w *watcher) converge(t *testing.T, y *yields, withNotes bool) {
	t.Helper()
	relevant := func(state string) string {
		if withNotes {
			return state
		}
		return healthNotes.ReplaceAllString(state, "")
	}
	for began, want := time.Now(), relevant(w.latest()); ; <-time.After(time.Millisecond) {
		w.check(t, y.take(w.Name))
		if w.allowed > 0 || w.position >= 0 && relevant(w.states[w.position]) == want {
			return
		}
		if time.Since(began) > 2*outageMax {
			require.FailNow(t, fmt.Sprintf("%s stays at state %d of %d", w.Name, w.position, len(w.states)))
		}
	}
}
