package flotilla

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
)

// ChangeKind is the kind of a KeyChange.
type ChangeKind string

const (
	// ChangePut means that the key was written.
	ChangePut ChangeKind = "put"
	// ChangeDelete means that a client deleted the key, or revoked its lease.
	ChangeDelete ChangeKind = "delete"
	// ChangeExpire means that the key's TTL or lease expired.
	ChangeExpire ChangeKind = "expire"
	// ChangeGap means that changes were compacted before they were sent. Read the prefix again to catch up.
	ChangeGap ChangeKind = "gap"
)

// KeyChange is a message from a trigger.
type KeyChange struct {
	// Trigger is the name of the trigger.
	Trigger string
	Kind    ChangeKind
	// Key is the key that changed. For a gap, it is the trigger's prefix.
	Key string
	// Revision is the revision of the change. A gap extends from Revision to LastRevision.
	Revision, LastRevision uint64
	// Value is the new value, or the last value of a deleted or expired key. It is nil unless the message includes it.
	Value []byte
	// ValueOmitted is true if the trigger includes values, but this value was too large or already compacted.
	ValueOmitted bool
}

// ParseKeyChange decodes the body of a message from a trigger.
func ParseKeyChange(body []byte) (*KeyChange, error) {
	var m struct {
		Trigger      string     `json:"trigger"`
		Kind         ChangeKind `json:"kind"`
		Key          string     `json:"key"`
		KeyBytes     []byte     `json:"key_base64"`
		Revision     uint64     `json:"revision,string"`
		LastRevision uint64     `json:"last_revision,string"`
		Value        *string    `json:"value"`
		ValueBytes   []byte     `json:"value_base64"`
		ValueOmitted bool       `json:"value_omitted"`
	}
	if err := json.Unmarshal(body, &m); err != nil {
		return nil, fmt.Errorf("flotilla: the message is not from a trigger: %w", err)
	}
	if m.Trigger == "" || m.Kind == "" || m.Revision == 0 {
		return nil, errors.New("flotilla: the message is not from a trigger")
	}
	if m.Value != nil {
		m.ValueBytes = []byte(*m.Value)
	}
	return &KeyChange{
		Trigger: m.Trigger, Kind: m.Kind, Key: cmp.Or(m.Key, string(m.KeyBytes)), Revision: m.Revision, LastRevision: m.LastRevision,
		Value: m.ValueBytes, ValueOmitted: m.ValueOmitted,
	}, nil
}
