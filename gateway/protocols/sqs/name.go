package sqs

import "strings"

// SQS clients know the default dead-letter queue QUEUE/dead by the alias QUEUE.dead, because a slash would end the name in a
// queue URL. CreateQueue rejects the dot, so an alias never hides another SQS queue. Names are translated where they enter and
// leave this package, so permissions and caches use only native names.
const (
	nameCharsMax    = 80
	fifoSuffix      = ".fifo"
	deadSuffix      = "/dead"
	deadAliasSuffix = ".dead"
)

// nativeName resolves an alias. It returns other names unchanged.
func nativeName(name string) string {
	if source, ok := strings.CutSuffix(name, deadAliasSuffix); ok && isSQSName(source) {
		return source + deadSuffix
	}
	return name
}

// nativePrefix translates a name prefix that ends within the word "dead" of an alias.
func nativePrefix(prefix string) string {
	if i := strings.LastIndex(prefix, ".d"); i >= 0 && strings.HasPrefix(deadAliasSuffix, prefix[i:]) {
		return prefix[:i] + "/" + prefix[i+1:]
	}
	return prefix
}

// aliasAfter returns the native name of QUEUE.dead for the prefix "QUEUE.", and "" for other prefixes. nativePrefix cannot
// translate that prefix, because it also matches QUEUE.fifo. The result sorts after every native name with the prefix.
func aliasAfter(prefix string) string {
	if source, ok := strings.CutSuffix(prefix, "."); ok && isSQSName(source) {
		return source + deadSuffix
	}
	return ""
}

// clientName reverses nativeName.
func clientName(name string) string {
	if hasAlias(name) {
		return strings.TrimSuffix(name, deadSuffix) + deadAliasSuffix
	}
	return name
}

// isQueueName reports whether a queue can be accessed through this protocol.
func isQueueName(name string) bool { return isSQSName(name) || hasAlias(name) }

// hasAlias reports whether a queue is the default dead-letter queue of a queue with a valid SQS name.
func hasAlias(name string) bool {
	source, ok := strings.CutSuffix(name, deadSuffix)
	return ok && isSQSName(source)
}

// isSQSName reports whether a queue name is valid in SQS.
func isSQSName(name string) bool {
	return len(name) <= nameCharsMax && isWord(strings.TrimSuffix(name, fifoSuffix))
}

// isWord reports whether text is 1 to 80 letters, digits, hyphens and underscores, as SQS requires of names.
func isWord(text string) bool {
	return text != "" && len(text) <= nameCharsMax && !strings.ContainsFunc(text, func(r rune) bool { return !isAlphanumeric(r) && r != '-' && r != '_' })
}

func isAlphanumeric(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
}
