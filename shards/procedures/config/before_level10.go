package config

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesKeptAudience reports whether a version that replaces a rollout is served to all clients.
func predatesKeptAudience(tx procedure.Tx) bool { return tx.Level() < 10 }

// predatesWarnings reports whether publishing returns no warnings.
func predatesWarnings(tx procedure.Tx) bool { return tx.Level() < 10 }
