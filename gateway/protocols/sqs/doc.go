// Package sqs translates the Amazon SQS JSON and query protocols to QueueService. It stores no messages, and any
// node can serve any queue. docs/migrate/sqs.md lists the differences from Amazon SQS.
//
// # The life of a call
//
//  1. server.go passes the request to gateway/pipeline/intercept. signature.go verifies its time and signature,
//     with a secret derived from the API key (tenancy/auth/aws_key.go). The key selects the tenant and namespace.
//  2. request.go (JSON) or query.go decodes the request into the same struct.
//  3. action.go looks up the action. Sends and receives use queue attributes that the node caches by version
//     (known.go). Each shard request includes that version, so stale attributes never take effect.
//  4. The action calls gateway/pipeline/route, so the rate limits, permissions and billing of QueueService apply. All
//     steps count as one request. A throttled receive waits instead of failing (throttle.go).
//  5. response.go writes the result in the request's protocol, or fault.go maps the error to an SQS code.
//
// # Storage
//
// Queue attributes map to queue settings where possible. Other attributes, tags and move tasks are stored as
// queue notes, which are key-value metadata on a queue (attributes.go). SQS message attributes become QueueService
// message attributes. Their data types and the SQS system attributes are stored as additional attributes
// under the prefix "aws.", which SQS reserves (message.go).
package sqs
