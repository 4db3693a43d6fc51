// Package work defines the one measure of what a shard's state machine does: the rows and bytes that it reads and writes.
//
// Work is counted logically, above all caches. A lookup costs the same whether it is served from memory or from disk, and a
// deleted row that the store steps over costs nothing. All replicas therefore get the same numbers, and results may depend on
// them. That makes the counting rules and the limits below part of the log format: changing either requires a new feature level.
//
// The package is pure.
package work

// Level is the feature level from which work is limited. Below it, work is counted but affects no result.
const Level = 12

// UnitBytes is the number of bytes that cost as much as one row.
const UnitBytes = 1 << 10

// These limits are in units (see Cost.Units). A unit takes a few microseconds.
const (
	// SliceUnits is the work after which a timer stops, and sets another timer to continue.
	SliceUnits = 1 << 10
	// BackgroundUnits is the work after which a maintenance command, such as a purge, leaves the rest to a later command.
	BackgroundUnits = 1 << 12
	// EntryUnits is the work after which a log entry starts no more commands.
	EntryUnits = 1 << 15
	// RequestUnitsMax limits the work of one request. It is enough to delete 100,000 keys.
	RequestUnitsMax = 500_000
)

// RequestWrittenBytesMax limits the bytes that one request writes. They stay in memory until the request is committed.
const RequestWrittenBytesMax = 64 << 20

// RequestRewrittenBytesMax limits the stored values among those bytes, because they are also read and copied. It is enough to
// return a delivery of 100 messages of 256 KiB.
const RequestRewrittenBytesMax = 32 << 20

// Cost is an amount of work.
type Cost struct {
	// Rows counts each time that a row is read or written.
	Rows int
	// ReadBytes and WrittenBytes are the sizes of those rows' keys and values.
	ReadBytes, WrittenBytes int
	// RewrittenBytes is the part of WrittenBytes that consists of a tenant's stored values, which the request did not send.
	RewrittenBytes int
}

// Read counts a row that is read.
func (c *Cost) Read(bytes int) {
	c.Rows++
	c.ReadBytes += bytes
}

// Write counts a row that is written or deleted.
func (c *Cost) Write(bytes int) {
	c.Rows++
	c.WrittenBytes += bytes
}

// Add counts other work.
func (c *Cost) Add(other Cost) {
	c.Rows += other.Rows
	c.ReadBytes += other.ReadBytes
	c.WrittenBytes += other.WrittenBytes
	c.RewrittenBytes += other.RewrittenBytes
}

// Units returns the cost as one number: a unit for each row, and another for every UnitBytes.
func (c *Cost) Units() int { return c.Rows + (c.ReadBytes+c.WrittenBytes)/UnitBytes }

// A Meter counts the work of one command.
type Meter struct {
	Cost
	// Limited is set while the command runs a client's request that can still be rejected, on a shard that has reached Level.
	Limited bool
	// ExemptUnits is the work before the request itself began, such as resuming its namespace's leases. It is not limited.
	ExemptUnits int
	// OnLarge, if set, is called once when the command has read or written LargeBytes.
	OnLarge func()
}

// LargeBytes is the amount of data from which a node limits how many shards may apply it at the same time. It affects no result.
const LargeBytes = 4 << 20

// Read counts a row that is read.
func (m *Meter) Read(bytes int) {
	if m.Cost.Read(bytes); m.ReadBytes >= LargeBytes {
		m.large()
	}
}

// Write counts a row that is written or deleted.
func (m *Meter) Write(bytes int) {
	if m.Cost.Write(bytes); m.WrittenBytes >= LargeBytes {
		m.large()
	}
}

func (m *Meter) large() {
	if notify := m.OnLarge; notify != nil {
		m.OnLarge = nil
		notify()
	}
}
