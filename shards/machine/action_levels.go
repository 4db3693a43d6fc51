package machine

import "github.com/flotillakv/flotilla/tenancy"

// LevelOfActions returns the feature level from which all nodes know the actions of the permissions, or 0 if all serving nodes do.
// An older node would reject a credential that has them.
func LevelOfActions(permissions tenancy.Permissions) uint32 {
	for _, p := range permissions {
		if p.Actions&(tenancy.ActionMetrics|tenancy.ActionRateLimitCheck) != 0 {
			return LevelNarrowActions
		}
	}
	return 0
}
