package machine

import "github.com/flotillakv/flotilla/tenancy"

// LevelOfActions returns the feature level from which all nodes know the actions of the permissions. An older node would reject a
// credential that has them.
func LevelOfActions(permissions tenancy.Permissions) (level uint32) {
	for _, p := range permissions {
		switch {
		case p.Actions&(tenancy.ActionMetrics|tenancy.ActionRateLimitCheck) != 0:
			level = max(level, LevelNarrowActions)
		case p.Actions&tenancy.ActionQueuePush != 0:
			level = max(level, LevelPush)
		case p.Actions&tenancy.ActionInspect != 0:
			level = max(level, LevelInspect)
		case p.Actions != tenancy.AllActions && p.Actions >= tenancy.ActionServiceRegister:
			level = max(level, LevelServices)
		}
	}
	return level
}
