package sqs

import (
	"context"
	"encoding/json"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
)

// Only one kind of Deny statement is enforced: the usual one that requires TLS. A policy with any other is rejected, because its author
// would rely on a protection that does not exist.

// confirmedAgeMax is how long a node uses a queue's cached policy for calls whose shard requests carry no queue version.
const confirmedAgeMax = time.Second

// A statement is a statement of a policy, with its names in lower case.
type statement map[string]any

// denials returns the Deny statements of a policy.
func denials(text string) (found []statement) {
	var document any
	if text == "" || json.Unmarshal([]byte(text), &document) != nil {
		return nil
	}
	for _, item := range listOf(lowerNames(document)["statement"]) {
		if s := lowerNames(item); slices.ContainsFunc(listOf(s["effect"]), func(effect any) bool { return isText(effect, "Deny") }) {
			found = append(found, s)
		}
	}
	return found
}

// checkDenials rejects a policy with a Deny statement that is not enforced. The queue's stored policy may already have such a
// statement, from an earlier version, and can keep it.
func checkDenials(text, stored string) error {
	kept := denials(stored)
	for _, s := range denials(text) {
		if !s.requiresTLS() && !slices.ContainsFunc(kept, func(other statement) bool { return reflect.DeepEqual(s, other) }) {
			return invalidAttributeValue.with("Invalid value for the parameter Policy. Reason: The only supported Deny statement applies to all principals " +
				`and has the condition {"Bool": {"aws:SecureTransport": "false"}}. To restrict access in other ways, use the permissions and allow-lists of API keys.`)
		}
	}
	return nil
}

// requiresTLS reports whether a Deny statement denies actions to everyone who does not use TLS, and to nobody else.
func (s statement) requiresTLS() bool {
	for name := range s {
		if !slices.Contains([]string{"sid", "effect", "principal", "action", "resource", "condition"}, name) {
			return false
		}
	}
	isAll := func(principal any) bool { return principal == "*" }
	everyone := isAll(s["principal"]) || slices.ContainsFunc(listOf(lowerNames(s["principal"])["aws"]), isAll)
	actions := listOf(s["action"])
	if !everyone || len(actions) == 0 || slices.ContainsFunc(actions, func(action any) bool { _, ok := action.(string); return !ok }) {
		return false
	}
	found := false
	for operator, tests := range lowerNames(s["condition"]) {
		if operator != "bool" && operator != "boolifexists" {
			return false
		}
		for key, value := range lowerNames(tests) {
			values := listOf(value)
			isFalse := len(values) == 1 && (values[0] == false || isText(values[0], "false"))
			if !isFalse || key != "aws:securetransport" && key != "aws:principalisawsservice" { // no caller is an AWS service
				return false
			}
			found = found || key == "aws:securetransport"
		}
	}
	return found
}

// covers reports whether a statement applies to an action on a queue. As in IAM, a batch action counts as its single action.
func (s statement) covers(action, queueName string) bool {
	action = "sqs:" + strings.ToLower(action)
	isAction := func(pattern any) bool {
		text, _ := pattern.(string)
		text = strings.ToLower(text)
		return matches(text, action) || matches(text, strings.TrimSuffix(action, "batch"))
	}
	// Anything that is not clearly another queue's ARN counts as this queue.
	isQueue := func(resource any) bool {
		text, _ := resource.(string)
		pattern, ok := nameInARN(text)
		return !ok || strings.Contains(pattern, "$") || matches(clientName(pattern), clientName(queueName))
	}
	resources := listOf(s["resource"])
	return slices.ContainsFunc(listOf(s["action"]), isAction) && (len(resources) == 0 || slices.ContainsFunc(resources, isQueue))
}

// tlsRules returns the statements of the queue's policy that require TLS.
func (q *queue) tlsRules() []statement {
	return slices.DeleteFunc(denials(q.attribute(policy)), func(s statement) bool { return !s.requiresTLS() })
}

// checkTransport rejects a call without TLS if the queue's policy denies it. The policy itself can always be replaced, because a
// cluster without TLS would otherwise be locked out of the queue.
func (c *call) checkTransport(q *queue) error {
	_, setsPolicy := c.params.Attributes[policy]
	if intercept.UsesTLS(c.request) || c.action == "SetQueueAttributes" && setsPolicy && len(c.params.Attributes) == 1 {
		return nil
	}
	if slices.ContainsFunc(q.tlsRules(), func(s statement) bool { return s.covers(c.action, q.name) }) {
		return accessDenied.with("The policy of the queue %s denies %s without TLS. Use an https endpoint. "+
			"A load balancer that terminates TLS must set X-Forwarded-Proto, and be listed in --trusted-proxies.", clientName(q.name), c.action)
	}
	return nil
}

// mayUseCached reports whether a call can skip checkTransport, given the queue's cached attributes.
func (c *call) mayUseCached(q known) bool { return !q.hasTLSRules || intercept.UsesTLS(c.request) }

// checkCachedTransport is checkTransport for a call that does not otherwise need the queue's attributes.
func (c *call) checkCachedTransport(ctx context.Context, name string) error {
	if intercept.UsesTLS(c.request) {
		return nil
	}
	if q, ok := c.known.get(c.ref(name)); ok && !q.hasTLSRules && time.Since(q.confirmed) < confirmedAgeMax {
		return nil
	}
	_, err := c.learn(ctx, name)
	return err
}

// matches reports whether a name matches a pattern with the wildcards * and ?.
func matches(pattern, name string) bool {
	ok, _ := path.Match(pattern, name) // a malformed pattern matches nothing
	return ok
}

// lowerNames returns the members of a JSON object by their names in lower case, or nil for any other value.
func lowerNames(value any) map[string]any {
	object, _ := value.(map[string]any)
	if object == nil {
		return nil
	}
	lower := make(map[string]any, len(object))
	for name, member := range object {
		lower[strings.ToLower(name)] = member
	}
	return lower
}

// listOf returns the items of a JSON array. In a policy, a single value can stand for an array with one item.
func listOf(value any) []any {
	if items, ok := value.([]any); ok || value == nil {
		return items
	}
	return []any{value}
}

func isText(value any, want string) bool {
	text, _ := value.(string)
	return strings.EqualFold(text, want)
}
