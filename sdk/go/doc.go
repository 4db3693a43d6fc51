// Package flotilla is the Go client for Flotilla.
//
//	client, err := flotilla.New(flotilla.Config{URL: "http://127.0.0.1:7700", APIKey: key})
//	if err != nil {
//		return err
//	}
//	defer client.Close()
//	kv := client.Namespace("default").KV
//	put, err := kv.Put(ctx, "greeting", []byte("hello"), nil)
//	got, err := kv.Get(ctx, "greeting", nil)
//
// Methods take a context, the required arguments, and options that can be nil. Create one [Client] and share it
// between goroutines. It batches concurrent calls automatically.
//
// [KV.Watch] streams changes and resumes after failures. [Leases.Hold] keeps a lease and its keys alive.
// [Locks.Acquire] acquires a distributed lock, whose fence rejects writes after the lock is lost.
// [JSON] stores typed values, and [Namespace.RateLimiter] limits request rates across processes.
//
// # Errors and retries
//
// Writes carry a request ID, so the client can safely retry them until the context is done. Errors that a retry
// cannot fix, such as an untrusted certificate or a wrong URL, are returned immediately. Use errors.Is with
// sentinels such as [ErrRevisionMismatch], and errors.As with [*Error] or [*CompactedError]. [OutcomeUnknown]
// reports whether a failed write may have been applied.
//
// Long-running operations, such as watches, registrations and consumers, retry through outages and temporary
// errors, such as a suspended tenant or an exceeded limit. A configuration error, such as a missing permission,
// fails them only at startup. After that, they stop only on a permanent error, such as a credential that has
// been unknown for five minutes. [Client.State] reports whether the client is connected.
package flotilla
