package config

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// replaysWithoutKeptAudience reports whether a version that replaces a rollout is served to all clients.
func replaysWithoutKeptAudience(tx procedure.Tx) bool { return tx.Level() < 10 }

// replaysWithoutWarnings reports whether publishing returns no warnings.
func replaysWithoutWarnings(tx procedure.Tx) bool { return tx.Level() < 10 }
