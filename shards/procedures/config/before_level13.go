package config

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesRolloutConditions reports whether `if_rollout` is ignored.
func predatesRolloutConditions(tx procedure.Tx) bool { return tx.Level() < levelRolloutConditions }
