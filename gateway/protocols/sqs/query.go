package sqs

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// In the query protocol, the names of nested parameters are joined with dots, and list indexes start at 1:
//
//	SendMessageBatchRequestEntry.1.MessageAttribute.2.Value.StringValue=red

// nestingMax limits the depth of the parameter tree. It exceeds the number of dots in any valid parameter name.
const nestingMax = 8

// A node is an element of the parameter tree, which is built by splitting parameter names at dots.
type node struct {
	value *string
	below map[string]*node
}

// at returns the child with the given name, or nil if there is none. n may be nil.
func (n *node) at(name string) *node {
	if n == nil {
		return nil
	}
	return n.below[name]
}

func (n *node) set(name, value string) {
	for _, part := range strings.SplitN(name, ".", nestingMax) {
		if n.below == nil {
			n.below = make(map[string]*node)
		}
		if n.below[part] == nil {
			n.below[part] = &node{}
		}
		n = n.below[part]
	}
	n.value = &value
}

func (n *node) optional() *string {
	if n == nil {
		return nil
	}
	return n.value
}

func (n *node) text() string {
	if value := n.optional(); value != nil {
		return *value
	}
	return ""
}

// members returns the members of a list in numerical order. A list with a single member may omit the number, and some clients
// insert "member" before the numbers.
func (n *node) members() []*node {
	if n = cmp.Or(n.at("member"), n); n == nil {
		return nil
	}
	numbered := make(map[int]*node)
	for name, member := range n.below {
		if number, err := strconv.Atoi(name); err == nil {
			numbered[number] = member
		}
	}
	if len(numbered) == 0 && (n.text() != "" || len(n.below) > 0) {
		return []*node{n}
	}
	var members []*node
	for _, number := range slices.Sorted(maps.Keys(numbered)) {
		members = append(members, numbered[number])
	}
	return members
}

// list returns the members of the named list. Clients may use either the singular or the plural of the name.
func (n *node) list(name string) []*node { return cmp.Or(n.at(name), n.at(name+"s")).members() }

func (n *node) texts(name string) (texts []string) {
	for _, member := range n.list(name) {
		texts = append(texts, member.text())
	}
	return texts
}

// pairs reads a map, which is encoded as a list of key-value pairs.
func (n *node) pairs(name, key string) map[string]string {
	pairs := make(map[string]string)
	for _, member := range n.list(name) {
		pairs[member.at(key).text()] = member.at("Value").text()
	}
	return pairs
}

// A queryReader parses values that may be malformed, and records the first error.
type queryReader struct{ err error }

func (q *queryReader) number(n *node, name string) *int {
	text := n.at(name).optional()
	if text == nil {
		return nil
	}
	number, err := strconv.Atoi(*text)
	if err != nil {
		q.err = cmp.Or(q.err, error(invalid(name, *text, "Must be a whole number.")))
	}
	return &number
}

func (q *queryReader) attributes(n *node, name string) messageAttributes {
	attributes := make(messageAttributes)
	for _, member := range n.list(name) {
		value := member.at("Value")
		binary, err := base64.StdEncoding.DecodeString(value.at("BinaryValue").text())
		if err != nil {
			q.err = cmp.Or(q.err, error(invalid("BinaryValue", value.at("BinaryValue").text(), "Must be base64.")))
		}
		attributes[member.at("Name").text()] = messageAttribute{DataType: value.at("DataType").text(), StringValue: value.at("StringValue").text(), BinaryValue: binary}
	}
	return attributes
}

func (q *queryReader) entry(n *node) entry {
	return entry{
		ID: n.at("Id").text(), MessageBody: n.at("MessageBody").text(), DelaySeconds: q.number(n, "DelaySeconds"),
		MessageAttributes: q.attributes(n, "MessageAttribute"), MessageSystemAttributes: q.attributes(n, "MessageSystemAttribute"),
		MessageGroupID: n.at("MessageGroupId").optional(), MessageDeduplicationID: n.at("MessageDeduplicationId").optional(),
		ReceiptHandle: n.at("ReceiptHandle").text(), VisibilityTimeout: q.number(n, "VisibilityTimeout"),
	}
}

// readQuery reads the parameters in the URL and in the body.
func readQuery(r *http.Request, body []byte, req *request) (action string, err error) {
	if bytes.Count(body, []byte("&"))+strings.Count(r.URL.RawQuery, "&") > valuesMax {
		return "", errTooManyValues
	}

	root := &node{}
	for _, text := range []string{r.URL.RawQuery, string(body)} {
		values, err := url.ParseQuery(text)
		if err != nil {
			return "", malformedInput.with("The request is malformed: %s.", err.Error())
		}
		for name, value := range values {
			root.set(name, value[0])
		}
	}

	action = root.at("Action").text()
	var q queryReader
	*req = request{
		QueueURL: root.at("QueueUrl").text(), QueueName: root.at("QueueName").text(), QueueNamePrefix: root.at("QueueNamePrefix").text(),
		Attributes: root.pairs("Attribute", "Name"), AttributeNames: root.texts("AttributeName"),
		Tags: root.pairs("Tag", "Key"), TagKeys: root.texts("TagKey"),
		MaxResults: q.number(root, "MaxResults"), NextToken: root.at("NextToken").text(),
		entry:               q.entry(root),
		MaxNumberOfMessages: q.number(root, "MaxNumberOfMessages"), WaitTimeSeconds: q.number(root, "WaitTimeSeconds"),
		MessageAttributeNames: root.texts("MessageAttributeName"), MessageSystemAttributeNames: root.texts("MessageSystemAttributeName"),
		ReceiveRequestAttemptID: root.at("ReceiveRequestAttemptId").optional(),
		Label:                   root.at("Label").text(), AWSAccountIDs: root.texts("AWSAccountId"), Actions: root.texts("ActionName"),
		SourceArn: root.at("SourceArn").text(), DestinationArn: root.at("DestinationArn").text(), TaskHandle: root.at("TaskHandle").text(),
		MaxNumberOfMessagesPerSecond: q.number(root, "MaxNumberOfMessagesPerSecond"),
	}

	for _, member := range root.list(action + "RequestEntry") {
		req.Entries = append(req.Entries, q.entry(member))
	}
	return action, q.err
}
