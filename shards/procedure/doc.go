// Package procedure is the framework for the state machine's features other than keys, such as locks. The operations of these
// features are declared in one table, which also lists the key and lease operations (shards/machine/operations.go). The layers
// between the client and the state machine look operations up in that table, so they need no code for any particular operation.
//
// An error that an operation returns is a refusal, which means that the request changed nothing. A storage failure instead aborts
// the operation (see Fail) and halts the replica. This package is pure: the state machine stores the rows and decides the order
// of commands.
//
// # The life of a procedure
//
// A procedure is a pure package that declares its operations (Op). Each declaration gives the required
// permissions, the validation, the feature level, the implementation, and whether the operation is read-only or
// accepted on a full disk. gateway/pipeline/route, gateway/pipeline/meter, gateway/pipeline/peer and shards read these declarations. All
// procedures share the messages Call and CallAnswer.
//
// An operation runs in a transaction (Tx). Its writes are buffered until it succeeds, so a refusal needs no rollback. The writes
// are included in the shard's history hash. An operation can attach names to a lease. When the lease ends, the procedure is
// notified in the same commit that deletes the lease's keys. A single put or delete needs no Tx. A Txn can combine key operations
// with the operations of several procedures, and all of them then succeed or fail together.
//
// Decisions on which replicas could disagree are made before a request enters the log. The gateway fills in
// values such as time zone offsets (Fill), and checks requests against stored data such as a JSON Schema (Ask and
// Preflight).
//
// A client that waits for a change, for example to a service's instances, sends the version that it already has (see Wait). One
// read serves all clients that wait for the same thing. If the response is larger than 32 KiB, it is not pushed to the waiters,
// and each of them reads it separately.
//
// A procedure can set timers on the shard clock (WakeAt) or the wall clock (WakeOn). A timer is a row, and is
// fired by the command that expires leases. An idle schedule therefore costs only storage.
//
// Each procedure's doc.go describes its rows and invariants. For example, the holder of a lock has a row with a fencing token,
// which is attached to a lease, and a free lock has no rows. A namespace's tokens come from one counter. If a write carries a
// fence, which names a lock and a token, the state machine first checks that the token holds that lock.
package procedure
