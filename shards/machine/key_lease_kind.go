package machine

// A leaseKind is the relation between a key and its lease. Each kind is one bit, so that a row of the state table can list several.
type leaseKind uint8

const (
	kindNone leaseKind = 1 << iota
	// kindOrdinary is a lease that the writer has chosen. It may be the key lease of another key.
	kindOrdinary
	// kindEmulated is an ordinary lease with which a client from before 0.4.0 emulates a TTL. See LegacyTTLLease.
	kindEmulated
	// kindDedicated is the lease of a key that got its TTL at feature level 11. See before_level12_key_ttl.go.
	kindDedicated
	// kindOwn is a key lease to which nothing else is attached. It is only on disk.
	kindOwn
	// kindShared is a key lease to which something else is attached too. It is also in memory.
	kindShared
	// kindEndless is the key lease of a key that has no TTL anymore, but has followers. It ends with the key.
	kindEndless

	kindsWithDeadline = kindDedicated | kindOwn | kindShared
	kindsOwned        = kindsWithDeadline | kindEndless
	anyKind           = kindNone | kindOrdinary | kindEmulated | kindsOwned
)

// kindOf returns the kind of a key's lease, given its ID and the result of ownLease. Recognizing kindEmulated takes a hash, so it
// is left to planExtension, which is the only code that treats it differently from kindOrdinary.
func kindOf(id int64, own *keyLease) leaseKind {
	switch {
	case id == 0:
		return kindNone
	case own.Lease == 0:
		return kindOrdinary
	case !own.stored:
		return kindDedicated
	case own.TTLSeconds == endlessSeconds:
		return kindEndless
	case own.shared:
		return kindShared
	default:
		return kindOwn
	}
}

// A keyEvent is what a request asks of a key's lease.
type keyEvent uint8

const (
	// A write has a TTL, or names the key's current lease, no lease, or another lease.
	writeWithTTL keyEvent = iota
	writeWithSameLease
	writeWithoutLease
	writeWithOtherLease
	// extension is an ExtendTTL request that would make the deadline later.
	extension
)

// dependents is what else relies on the TTL that an event would change. See key_lease_shared.go.
type dependents uint8

const (
	hasFollowers dependents = 1 << iota
	hasOthers

	always dependents = 0
)

// A keyAction is the effect of an event.
type keyAction uint8

const (
	// keepLease leaves the lease as it is. keepDeadline also records its deadline in the key's new version.
	keepLease keyAction = iota
	keepDeadline
	// restartTTL gives the key's lease a new deadline. A dedicated lease becomes a key lease.
	restartTTL
	// newKeyLease moves the key and its followers to a new key lease. An extension has to rewrite the key for that.
	newKeyLease
	// endlessTTL is a writeWithTTL of endlessSeconds.
	endlessTTL
	// chosenLease moves the key and its followers to the lease that the write names, which may be none.
	chosenLease
)

// keyTransitions is the state table of a key's lease. The first row that matches applies.
//
// The remaining changes do not come from writes of the key. An attachment makes kindOwn into kindShared (leaseToAttach), and the last
// detachment reverses that (unshareIfAlone). A key lease that its key has left stays until its deadline (leaveKeyLease). The key is
// deleted when its lease expires or is revoked (endKeyLeases, or endLease for a lease in memory).
//
//nolint:gochecknoglobals // a constant table
var keyTransitions = [...]struct {
	event keyEvent
	from  leaseKind
	when  dependents
	do    keyAction
}{
	{writeWithTTL, kindsOwned, hasOthers, newKeyLease},
	{writeWithTTL, kindsOwned, always, restartTTL},
	{writeWithTTL, anyKind, always, newKeyLease},

	{writeWithSameLease, kindOwn | kindShared | kindEndless, always, keepDeadline},
	{writeWithSameLease, anyKind, always, keepLease},

	{writeWithoutLease, kindsOwned, hasFollowers, endlessTTL},
	{writeWithoutLease, anyKind, always, chosenLease},
	{writeWithOtherLease, anyKind, always, chosenLease},

	{extension, kindsWithDeadline, hasOthers, newKeyLease},
	{extension, kindsWithDeadline, always, restartTTL},
	{extension, kindEmulated, always, newKeyLease},
	{extension, anyKind, always, keepLease},
}

// actionFor looks up an event in the state table.
func actionFor(event keyEvent, from leaseKind, followers int, others bool) keyAction {
	var has dependents
	if followers > 0 {
		has |= hasFollowers
	}
	if others {
		has |= hasOthers
	}
	for i := range keyTransitions {
		if t := &keyTransitions[i]; t.event == event && t.from&from != 0 && t.when&has == t.when {
			return t.do
		}
	}
	return keepLease
}
