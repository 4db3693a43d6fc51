// Package sqs serves the protocol of Amazon's Simple Queue Service, in both wire forms, as a translation onto QueueService.
// It keeps no messages, and every node serves every queue. docs/migrate/sqs.md says what differs from Amazon's service.
//
// # The life of a call
//
//  1. server.go takes the request. signature.go checks its time, its region and its signature, with a secret that is derived
//     from the API key (tenancy/auth/pair.go). The key says which tenant and namespace the call is about.
//  2. request.go reads the JSON form, and query.go the older one, into the same struct.
//  3. action.go finds the action in its table. Sending and receiving depend on the attributes of the queue, which a node remembers
//     with the queue's version (known.go). Each request to the shard names that version, so nothing is ever done by old attributes.
//  4. The action asks gateway/route, as all front doors do: rates, permissions and the bill are those of QueueService.
//     All steps of a call count as one request. A throttled receive waits instead of failing (throttle.go).
//  5. answer.go writes the result in the form of the request, or fault.go the error with the code that SQS has for it.
//
// # Where things are kept
//
// What a queue has a setting for is that setting. Other attributes, tags and moves are notes of the queue (attributes.go). The attributes of
// a message are its attributes here too. Their types, and what SQS calls system attributes, stand beside them under names that begin
// with "aws.", which SQS forbids to its callers (message.go).
package sqs
