package sqs

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
)

// A queue's access policy is stored and returned, because provisioning tools set one. Its Allow statements grant nothing,
// because only the permissions of API keys do. See deny.go for its Deny statements.

const (
	policyBytesMax = 8 << 10
	// actionsMax is how many actions one permission may name.
	actionsMax = 7
)

func (q *queue) setPolicy(text string) error {
	var compact bytes.Buffer
	if text != "" && (json.Compact(&compact, []byte(text)) != nil || compact.Bytes()[0] != '{' || compact.Len() > policyBytesMax) {
		return invalidAttribute(policy)
	}
	if err := checkDenials(text, q.attribute(policy)); err != nil {
		return err
	}
	q.note(policy, compact.String())
	return nil
}

// editStatements updates the statements of a queue's policy. If no statements remain, the policy is removed.
func (c *call) editStatements(ctx context.Context, name string, edit func([]any) ([]any, error)) error {
	return c.change(ctx, name, func(q *queue) error {
		var document map[string]any
		if json.Unmarshal([]byte(q.attribute(policy)), &document) != nil || document == nil {
			document = map[string]any{"Version": "2008-10-17", "Id": c.arnOf(name) + "/SQSDefaultPolicy"}
		}
		statements, err := edit(listOf(document["Statement"]))
		if err != nil {
			return err
		}
		if len(statements) == 0 {
			return q.setPolicy("")
		}
		document["Statement"] = statements
		text, err := json.Marshal(document)
		if err != nil {
			return err
		}
		return q.setPolicy(string(text))
	})
}

func labeled(label string) func(any) bool {
	return func(statement any) bool {
		fields, _ := statement.(map[string]any)
		return fields["Sid"] == label
	}
}

// oneOrList adds a prefix and suffix to each value, and formats the result as in an AWS policy: a string for a single value,
// and a list otherwise.
func oneOrList(values []string, before, behind string) any {
	spelled := make([]string, len(values))
	for i, value := range values {
		spelled[i] = before + value + behind
	}
	if len(spelled) == 1 {
		return spelled[0]
	}
	return spelled
}

func (c *call) addPermission(ctx context.Context, name string, req *request) (result, error) {
	switch {
	case !isWord(req.Label):
		return nil, invalid("Label", req.Label, "Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length.")
	case len(req.AWSAccountIDs) == 0:
		return nil, missing("AWSAccountIds")
	case len(req.Actions) == 0:
		return nil, missing("Actions")
	case len(req.Actions) > actionsMax:
		return nil, overLimit.with("%d Actions were found, maximum allowed is %d.", len(req.Actions), actionsMax)
	}
	return nil, c.editStatements(ctx, name, func(statements []any) ([]any, error) {
		if slices.ContainsFunc(statements, labeled(req.Label)) {
			return nil, invalid("Label", req.Label, "Already exists.")
		}
		return append(statements, map[string]any{
			"Sid": req.Label, "Effect": "Allow", "Principal": map[string]any{"AWS": oneOrList(req.AWSAccountIDs, "arn:aws:iam::", ":root")},
			"Action": oneOrList(req.Actions, "SQS:", ""), "Resource": c.arnOf(name),
		}), nil
	})
}

func (c *call) removePermission(ctx context.Context, name string, req *request) (result, error) {
	return nil, c.editStatements(ctx, name, func(statements []any) ([]any, error) {
		if !slices.ContainsFunc(statements, labeled(req.Label)) {
			return nil, invalid("Label", req.Label, "can't find label.")
		}
		return slices.DeleteFunc(statements, labeled(req.Label)), nil
	})
}
