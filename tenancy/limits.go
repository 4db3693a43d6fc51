package tenancy

import (
	"math"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Limits are a tenant's quotas. They are enforced when a request arrives, so lowering a limit does not affect stored data. A
// field that is 0 takes its default. If a field's comment names no default, 0 means no limit.
type Limits struct {
	// KeyBytesMax is the longest key, in bytes. Default 4 KiB.
	KeyBytesMax int
	// ValueBytesMax is the longest value, in bytes. Default 1.5 MiB.
	ValueBytesMax int
	// RequestBytesMax is the largest request, in bytes. Default 4 MiB.
	RequestBytesMax int
	// TxnOperationsMax limits the operations in one transaction. Default 128.
	TxnOperationsMax int
	// BatchOperationsMax limits the operations in one batch. Default 1,000.
	BatchOperationsMax int
	// NamespacesMax limits the tenant's namespaces. Default 1,000,000.
	NamespacesMax int
	// RangeKeysMax limits the keys in one Range response. Default 10,000.
	RangeKeysMax int
	// LeasesMax limits the leases in one namespace. Each lease uses memory on the nodes of its shard. Default 1,000,000.
	LeasesMax int
	// WatchesMax limits the open watches per node. Default 100,000.
	WatchesMax int
	// WatchStreamsMax limits the watch streams per node, because each buffers data while its client is slow. The same limit
	// applies to callers that wait for locks or observe elections. Default 10,000.
	WatchStreamsMax int
	// RequestsPerSecond limits the request rate across all nodes. Each operation of a batch or pipeline counts as one request.
	// The default is no limit.
	RequestsPerSecond int
	// RequestsBurst is how many requests may arrive at once after an idle period. The default is one second's worth.
	RequestsBurst int
	// BytesPerSecond limits the bytes of requests, responses and watch events across all nodes.
	BytesPerSecond int
	// BytesBurst is how many bytes may be transferred at once after an idle period. The default is one second's worth, but at
	// least RequestBytesMax.
	BytesBurst int
	// StoredBytesMax limits the size of one namespace. That includes the latest versions of its keys, and the state of its locks,
	// queues and other procedures.
	StoredBytesMax int
	// KeysMax limits the keys in one namespace. Held locks, their holders and their waiters count as keys.
	KeysMax int
	// ConnectionsMax limits the connections per node. Default 10,000.
	ConnectionsMax int
	// MessagesMax limits the messages in one queue.
	MessagesMax int
	// HistorySeconds is how long old revisions stay readable. It ranges from HistorySecondsMin, the default, to
	// HistorySecondsMax.
	HistorySeconds int
	// PushConcurrencyMax limits the concurrent requests to push targets on each node.
	PushConcurrencyMax int
	// PushesPerSecond limits the rate of those requests on each node.
	PushesPerSecond int
	// TriggersMax limits the triggers in one namespace. The default and maximum is TriggersMax.
	TriggersMax int
	// TotalStoredBytesMax limits the size of all namespaces together, including the overhead of their rows.
	TotalStoredBytesMax int
	// TotalHistoryBytesMax is the budget for the history of all namespaces. Beyond it, history is shortened and writes are slowed.
	TotalHistoryBytesMax int
	// TotalLeasesMax limits the leases of all namespaces together.
	TotalLeasesMax int
}

// TriggersMax is the highest value of Limits.TriggersMax. Each write is compared with all triggers of its namespace.
const TriggersMax = 50

// These are the bounds of Limits.HistorySeconds, which are one hour and 30 days.
const (
	HistorySecondsMin = 60 * 60
	HistorySecondsMax = 30 * 24 * 60 * 60
)

// WithDefaults returns a copy of the limits in which unset fields have their default values.
func (l Limits) WithDefaults() Limits {
	set := func(limit *int, value int) {
		if *limit == 0 {
			*limit = value
		}
	}
	set(&l.KeyBytesMax, 4<<10)
	set(&l.ValueBytesMax, 3<<19)
	set(&l.RequestBytesMax, 4<<20)
	set(&l.TxnOperationsMax, 128)
	set(&l.BatchOperationsMax, 1_000)
	set(&l.NamespacesMax, 1_000_000)
	set(&l.RangeKeysMax, 10_000)
	set(&l.LeasesMax, 1_000_000)
	set(&l.WatchesMax, 100_000)
	set(&l.WatchStreamsMax, 10_000)
	set(&l.ConnectionsMax, 10_000)
	set(&l.HistorySeconds, HistorySecondsMin)
	set(&l.TriggersMax, TriggersMax)
	set(&l.RequestsBurst, l.RequestsPerSecond)
	if l.BytesPerSecond > 0 {
		set(&l.BytesBurst, max(l.BytesPerSecond, l.RequestBytesMax))
	}
	return l
}

// fields pairs each limit with its field in the API message.
func (l *Limits) fields(p *flotillav1.Limits) []limitField {
	return []limitField{
		{&l.KeyBytesMax, &p.KeyBytesMax},
		{&l.ValueBytesMax, &p.ValueBytesMax},
		{&l.RequestBytesMax, &p.RequestBytesMax},
		{&l.TxnOperationsMax, &p.TxnOperationsMax},
		{&l.BatchOperationsMax, &p.BatchOperationsMax},
		{&l.NamespacesMax, &p.NamespacesMax},
		{&l.RangeKeysMax, &p.RangeKeysMax},
		{&l.LeasesMax, &p.LeasesMax},
		{&l.WatchesMax, &p.WatchesMax},
		{&l.WatchStreamsMax, &p.WatchStreamsMax},
		{&l.RequestsPerSecond, &p.RequestsPerSecond},
		{&l.RequestsBurst, &p.RequestsBurst},
		{&l.BytesPerSecond, &p.BytesPerSecond},
		{&l.BytesBurst, &p.BytesBurst},
		{&l.StoredBytesMax, &p.StoredBytesMax},
		{&l.KeysMax, &p.KeysMax},
		{&l.ConnectionsMax, &p.ConnectionsMax},
		{&l.MessagesMax, &p.MessagesMax},
		{&l.HistorySeconds, &p.HistorySeconds},
		{&l.PushConcurrencyMax, &p.PushConcurrencyMax},
		{&l.PushesPerSecond, &p.PushesPerSecond},
		{&l.TriggersMax, &p.TriggersMax},
		{&l.TotalStoredBytesMax, &p.TotalStoredBytesMax},
		{&l.TotalHistoryBytesMax, &p.TotalHistoryBytesMax},
		{&l.TotalLeasesMax, &p.TotalLeasesMax},
	}
}

// limitField points to one limit in Limits and in the API message.
type limitField struct {
	limit *int
	told  *uint64
}

// Proto converts the limits to their API form.
func (l Limits) Proto() *flotillav1.Limits {
	p := &flotillav1.Limits{}
	for _, f := range l.fields(p) {
		*f.told = uint64(*f.limit)
	}
	return p
}

// Override returns a copy of the limits in which each nonzero field of the argument replaces the corresponding limit.
// A total that the argument leaves unset grows in proportion to the limit that it belongs to, so that it does not defeat that limit.
func (l Limits) Override(own *flotillav1.Limits) Limits {
	if own == nil {
		return l
	}
	l.TotalStoredBytesMax = scaled(l.TotalStoredBytesMax, l.StoredBytesMax, own.GetStoredBytesMax())
	l.TotalHistoryBytesMax = scaled(l.TotalHistoryBytesMax, l.HistorySeconds, own.GetHistorySeconds())
	l.TotalLeasesMax = scaled(l.TotalLeasesMax, l.LeasesMax, own.GetLeasesMax())
	for _, f := range l.fields(own) {
		if *f.told != 0 {
			*f.limit = int(min(*f.told, math.MaxInt))
		}
	}
	return l
}

// scaled returns a total after its limit was changed. Lowering the limit leaves the total as it is.
func scaled(total, from int, to uint64) int {
	if from == 0 || to <= uint64(from) {
		return total
	}
	return int(min(float64(total)/float64(from)*float64(to), math.MaxInt/2))
}

// These are the names of the totals. LimitDiskShare is a tenant's share of a disk that is short of space.
const (
	LimitTotalStored  = "total_stored_bytes_max"
	LimitTotalHistory = "total_history_bytes_max"
	LimitTotalLeases  = "total_leases_max"
	LimitDiskShare    = "disk_share_bytes"
)

const (
	// RequestBytesRead is the size of the largest request that any port accepts.
	RequestBytesRead = 4 << 20
	// RequestBytesMin is the lowest allowed RequestBytesMax. With less, a tenant could not delete a long key or renew its leases.
	RequestBytesMin = 16 << 10
)

// CheckRequest returns a *TooLargeError if a request exceeds RequestBytesMax. payload is the size of the request's keys and
// values, and size computes the request's exact size.
//
// To save time, the exact size is computed only if the payload is at least half of RequestBytesRead, or if the tenant's limit is
// below RequestBytesRead. Skipping the check otherwise is safe, because the rest of a request is always far smaller than half of
// RequestBytesRead.
func (l Limits) CheckRequest(payload int, size func() int) error {
	if l.RequestBytesMax >= RequestBytesRead && payload < RequestBytesRead/2 {
		return nil
	}
	return checkSize("request_bytes_max", size(), l.RequestBytesMax)
}

// CheckBatch returns a *TooLargeError if a batch has too many operations.
func (l Limits) CheckBatch(operations int) error {
	return checkSize("batch_operations_max", operations, l.BatchOperationsMax)
}

func checkSize(limit string, value, most int) error {
	if value > most {
		return &TooLargeError{Limit: limit, Value: uint64(value), Max: uint64(most)}
	}
	return nil
}

// CheckNamespaces returns a *QuotaError if a tenant would exceed NamespacesMax. have is the number of namespaces that the tenant
// has, and more is the number that it wants to add.
func (l Limits) CheckNamespaces(have uint64, more int) error {
	if have+uint64(more) > uint64(l.NamespacesMax) {
		return &QuotaError{Limit: "namespaces_max", Value: uint64(l.NamespacesMax)}
	}
	return nil
}
