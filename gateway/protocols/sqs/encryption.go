package sqs

import (
	"maps"
	"strings"
)

// Flotilla does not encrypt stored messages. The encryption attributes are therefore accepted and reported only if the operator has
// declared that the nodes' volumes are encrypted. A queue can still have them without that declaration, from an earlier version or
// from before the declaration was withdrawn. Clients may repeat those, because applications call CreateQueue at every start.

// createdUnencrypted is the name of the queue note that marks a queue that was created without the declaration.
const createdUnencrypted = "createdUnencrypted"

// checkEncryption rejects attributes that ask for encryption that does not exist, unless the queue already has them.
func (c *call) checkEncryption(q *queue, given map[string]string) error {
	if c.cfg.EncryptedVolumes {
		return nil
	}
	var name string
	switch key := given[kmsKey]; {
	case key != "" && key != q.attribute(kmsKey):
		name = kmsKey
	case strings.EqualFold(given[managedEncryption], "true") && !q.hasManagedEncryption():
		name = managedEncryption
	default:
		return nil
	}
	return invalidAttributeValue.with("Invalid value for the parameter %s. Reason: This server does not encrypt stored messages. "+
		"Omit the attribute, or ask the operator to encrypt the volumes and to start the nodes with --encrypted-volumes.", name)
}

// hasManagedEncryption reports whether SqsManagedSseEnabled was set, or was the default when the queue was created.
func (q *queue) hasManagedEncryption() bool {
	if set, ok := q.notes[notePrefix+managedEncryption]; ok {
		return strings.EqualFold(set, "true")
	}
	return q.version != 0 && q.attribute(createdUnencrypted) == ""
}

// reported returns a queue's attributes as clients see them.
func (c *call) reported(stored attributes) attributes {
	if c.cfg.EncryptedVolumes {
		return stored
	}
	shown := maps.Clone(stored)
	shown[managedEncryption], shown[kmsKey], shown[kmsReuse] = "false", "", ""
	return shown
}
