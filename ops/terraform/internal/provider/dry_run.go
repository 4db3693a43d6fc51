package provider

import (
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/shards/procedure"
)

// dryRun validates a request by running the server's code on an empty namespace. It requires no cluster, so it also
// works for a tenant or namespace that does not exist yet. It may modify the request.
func dryRun(p *procedure.Procedure, req proto.Message) error {
	table, tx := procedure.NewTable(p), emptyNamespace{now: time.Now()}
	op := table.Op(req)
	if op.Fill != nil {
		if err := op.Fill(req, procedure.Filling{Now: tx.now, Caller: func() string { return "" }}); err != nil {
			return err
		}
	}
	if err := op.Check(req); err != nil {
		return err
	}
	if op.Preflight != nil {
		if err := op.Preflight(req, nil); err != nil {
			return err
		}
	}
	_, err := table.Run(req, tx.Of)
	return err
}

// emptyNamespace implements procedure.Tx for a namespace without rows or quotas, at the newest feature level. It discards writes.
type emptyNamespace struct{ now time.Time }

func (n emptyNamespace) Of(byte) procedure.Tx { return n }
func (n emptyNamespace) TimeMS() uint64       { return uint64(n.now.UnixMilli()) }

func (emptyNamespace) Row([]byte) ([]byte, bool)                     { return nil, false }
func (emptyNamespace) Next(_, _ []byte) (key, value []byte, ok bool) { return nil, nil, false }
func (emptyNamespace) MaySend(string) bool                           { return true }
func (emptyNamespace) MayWrite(string) bool                          { return true }
func (emptyNamespace) AttachToLease(int64, []byte) error                      { return nil }
func (emptyNamespace) NextToken() uint64                             { return 1 }
func (emptyNamespace) Applied(string) bool                           { return false }
func (emptyNamespace) InTransaction() bool                                   { return false }
func (emptyNamespace) Level() uint32                                 { return math.MaxUint32 }
func (emptyNamespace) MessagesMax() uint64                           { return 0 }
func (emptyNamespace) Full() bool                                    { return false }
func (emptyNamespace) PostponedUntil() (uint64, bool)                        { return 0, false }
func (emptyNamespace) ClockMS() uint64                               { return 0 }

func (emptyNamespace) SetRow(_, _ []byte)        {}
func (emptyNamespace) AddRow(_, _ []byte)        {}
func (emptyNamespace) DeleteRow([]byte)          {}
func (emptyNamespace) DetachFromLease(int64, []byte)      {}
func (emptyNamespace) Signal([]byte)             {}
func (emptyNamespace) SignalSome([]byte, int)    {}
func (emptyNamespace) WakeAt(uint64, []byte)     {}
func (emptyNamespace) CancelWakeAt(uint64, []byte)   {}
func (emptyNamespace) WakeOn(uint64, []byte)     {}
func (emptyNamespace) CancelWakeOn(uint64, []byte) {}
func (emptyNamespace) SetApplied(string)         {}
func (emptyNamespace) Sent(int)                  {}
