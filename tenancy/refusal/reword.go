package refusal

import "strings"

// Reword returns an error message in the wording that clients should see. Some messages are stored by the state machine, so their
// text cannot be changed where they are created without making replicas diverge (R4). For the same reason, the state machine must
// not call Reword. Only the gateway may call it.
//
// It replaces only the end of a message, which leaves field names, numbers and quoted input intact. Rewording a message again, as
// happens when it is forwarded between nodes, has no effect.
func Reword(message string) string {
	for _, text := range []struct{ stored, shown string }{
		{": put some of them into the body", ": move some attributes into the body"},
		{": put it under a key, and let the message name that", ": store the payload in a key, and send the key's name"},
		{": take a shorter one", ": use a shorter value"},
		{": take a shorter one, such as a hash", ": use a shorter value, such as a hash"},
		{
			": begun lets the next message in once somebody has received this one, done once it is acknowledged",
			`: "begun" releases the key when the message is received, and "done" when it is acknowledged`,
		},
		{": must be the id of a lease, or 0 for none", ": must be a lease ID, or 0 for none"},
		{": and a delay do not go together: leave one out", ": cannot be combined with a delay"},
		{": and delay are two ways to say one thing: leave one out", ": cannot be combined with delay"},
		{": must be a moment", ": must be a valid timestamp"},
		{": is not for a queue that is first in, first out", ": cannot be set in a FIFO queue"},
		{
			": is not for single messages of a queue that is first in, first out: give the queue one",
			": cannot be set for individual messages in a FIFO queue: set the queue's delay instead",
		},
		{": is none that comes with a message when it is received", ": must be the receipt of a received message"},
		{
			"names no delivery that is under way: the message was acknowledged or given back, or its time was over: " +
				"what was done for the message may be done again by whoever has it now; take longer to deal with messages (visibility), or extend them",
			"is no longer valid: the message was acknowledged or nacked, or its visibility timeout expired: " +
				"another consumer may process it again; increase the visibility timeout, or extend it while processing",
		},
		{": use less, or ask the operator for a higher limit", ": reduce usage, or ask the operator for a higher limit"},
		// The operator cannot raise most size limits.
		{": split it, or have the operator raise the limit", ": make the request smaller, or split it into several"},
		{
			"for something that the lease has: use another key, or a lease of your own",
			"for something attached to the lease: use another API key, or your own lease",
		},
	} {
		if start, ok := strings.CutSuffix(message, text.stored); ok {
			return start + text.shown
		}
	}
	return message
}
