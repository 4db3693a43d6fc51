package machine

// LevelServing is the feature level from which a node serves clients and runs background work. Below it, a node only replicates,
// serves operator commands and raises the level. Code outside the state machine can therefore assume this level.
const LevelServing = 12
