package machine

// These are the names of released feature levels.
const (
	LevelQuotas           = 2
	LevelTenantNumbers    = 4
	LevelCallers          = 4
	LevelCompared         = 4
	LevelFences           = 4
	LevelQueues           = 5
	LevelServices         = 6
	LevelHistorySeconds   = 7
	LevelMoves            = 8
	LevelSendable         = 9
	LevelTerms            = 9
	LevelBeginnings       = 9
	LevelAdd              = 9
	LevelPurgeTurns       = 9
	LevelInspect          = 9
	LevelEtcdUsers        = 9
	LevelPacks            = 9
	LevelStoredRuns       = 9
	LevelValuesApart      = 9
	LevelSleep            = 9
	LevelRewinds          = 9
	LevelDepartures       = 9
	LevelReconcile        = 10
	LevelTenantSettings   = 10
	LevelRowHashes        = 10
	LevelBatchRestores    = 10
	LevelPush             = 10
	LevelActors           = 10
	LevelConstantTerm     = 11
	LevelKeyTTLs          = 11
	LevelOutageGrace      = 11
	LevelQuarantine       = 11
	LevelSSOCompatibility = 11
	LevelPeople           = 11
	LevelClusterRestores  = 11
	LevelRelief           = 11
	LevelRevocations      = 12
	LevelStages           = 12
	LevelMasterKeys       = 12
	LevelKeyLimits        = 12
	LevelKeyLeases        = 12
	LevelInvalidate       = 12
	LevelTriggers         = 12
)
