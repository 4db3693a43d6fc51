// Package pushrules decides when to send to a push target, and what happens to a message after a failure. The state
// machine (shards/procedures/queue) and `flotilla queue forward` share it. docs/use/push.md states the rules for users.
//
// A 502 or a timeout can be caused by the target or by the message, and one response cannot show which. So each
// message backs off individually (retry.go), and the target is held back only briefly, until more different messages
// have failed than a few bad ones can explain (health.go).
//
// Times are positive milliseconds on the caller's clock, which must stop while the target is paused.
//
// Replicas store the results, so changing a rule requires a new feature level.
package pushrules
