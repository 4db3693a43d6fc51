package model

import (
	"slices"
	"strings"
)

// A Trigger specifies which messages a trigger sends.
type Trigger struct {
	Prefix string
	// Kinds has "put", "delete" or "expire". If it is empty, all kinds are sent.
	Kinds  []string
	Values bool
	// Sent is the last revision whose changes were sent. It starts as the revision at which the trigger was created.
	Sent uint64
}

// A KeyChange is a message from a Trigger.
type KeyChange struct {
	Kind, Key, Value       string
	Revision, LastRevision uint64
	ValueOmitted           bool
}

// CatchUp returns the messages for all of a trigger's unsent changes. Compaction does not affect them.
func (m *Leased) CatchUp(t *Trigger) (messages []KeyChange) {
	for revision := t.Sent + 1; revision <= m.Revision(); revision++ {
		for _, key := range m.Changes(revision) {
			if c := m.keyChange(key, revision, t.Values); strings.HasPrefix(key, t.Prefix) && (len(t.Kinds) == 0 || slices.Contains(t.Kinds, c.Kind)) {
				messages = append(messages, c)
			}
		}
	}
	t.Sent = m.Revision()
	return messages
}

func (m *Leased) keyChange(key string, revision uint64, withValue bool) KeyChange {
	c, valueAt := KeyChange{Kind: "put", Key: key, Revision: revision}, revision
	if m.snapshots[revision][key] == nil {
		c.Kind, valueAt = "delete", revision-1
	}
	if slices.Contains(m.expiries, revision) {
		c.Kind = "expire"
	}
	if withValue {
		c.Value = string(m.snapshots[valueAt][key].GetValue())
	}
	return c
}
