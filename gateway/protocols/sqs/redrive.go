package sqs

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

const (
	receivesMax = 1000
	// sourcesMax limits the number of source queues that a RedriveAllowPolicy can list.
	sourcesMax = 10
)

// redrive is the value of the RedrivePolicy attribute. Clients may send the count as a JSON number or as a string.
type redrive struct {
	Target string      `json:"deadLetterTargetArn"`
	Count  json.Number `json:"maxReceiveCount"`
}

// redrivePolicyOf returns a queue's RedrivePolicy attribute, or "" if the queue has no delivery limit.
func (c *call) redrivePolicyOf(q *queue) string {
	most := q.settings.GetDeliveriesMax()
	if most == 0 {
		return ""
	}
	// Prefer the ARN as the client wrote it, because Terraform waits until it reads back exactly the policy that it set. If the
	// dead-letter queue has since been changed through QueueService, that ARN is stale and a new one is generated.
	target := q.attribute(targetARN)
	if name, _ := nameInARN(target); name != q.settings.GetDeadLetterQueue() {
		target = c.arnOf(q.settings.GetDeadLetterQueue())
	}
	text, _ := json.Marshal(redrive{target, json.Number(strconv.Itoa(int(most)))}) // cannot fail for a string and an integer
	return string(text)
}

func (c *call) setRedrivePolicy(ctx context.Context, q *queue, text string) error {
	q.note(targetARN, "")
	if text == "" {
		q.settings.DeliveriesMax, q.settings.DeadLetterQueue, q.settings.Stops = 0, "", false
		return nil
	}

	refuse := func(reason string) error { return invalid(redrivePolicy, text, reason) }
	var p redrive
	if err := json.Unmarshal([]byte(text), &p); err != nil {
		return refuse("Redrive policy is not a valid JSON map.")
	}
	name, isARN := nameInARN(p.Target)
	if current := q.settings.GetDeadLetterQueue(); strings.HasSuffix(p.Target, ":"+current) {
		name = current // a native client may have chosen a name that looks like an alias
	}
	count, err := strconv.Atoi(p.Count.String())
	switch {
	case p.Target == "":
		return refuse("Redrive policy does not contain mandatory attribute: deadLetterTargetArn.")
	case p.Count == "":
		return refuse("Redrive policy does not contain mandatory attribute: maxReceiveCount.")
	case !isARN || name == q.name:
		return refuse("Invalid value for deadLetterTargetArn.")
	case err != nil || count < 1 || count > receivesMax:
		return refuse("Invalid value for maxReceiveCount: " + p.Count.String() + ", valid values are from 1 to 1000 both inclusive.")
	}

	if name != q.settings.GetDeadLetterQueue() {
		target, err := c.readForAnyUse(ctx, name)
		switch {
		case err != nil:
			return err
		case !target.exists():
			return refuse("Dead letter target does not exist.")
		case !sameType(q, target):
			return refuse("Dead-letter queue must be same type of queue as the source.")
		case !target.allowsSource(q.name):
			return refuse("The RedriveAllowPolicy of the dead-letter queue does not allow this queue.")
		}
	}

	q.settings.DeliveriesMax, q.settings.DeadLetterQueue = uint32(count), name
	if p.Target != c.arnOf(name) {
		q.note(targetARN, p.Target)
	}
	return nil
}

// allowance is the value of the RedriveAllowPolicy attribute, which controls which queues may use this queue as their
// dead-letter queue.
type allowance struct {
	Permission string   `json:"redrivePermission"`
	Sources    []string `json:"sourceQueueArns,omitempty"`
}

func (q *queue) setAllowPolicy(text string) error {
	if text == "" {
		q.note(redriveAllowPolicy, "")
		return nil
	}
	var a allowance
	err := json.Unmarshal([]byte(text), &a)
	if err != nil || !slices.Contains([]string{"allowAll", "denyAll", "byQueue"}, a.Permission) || (a.Permission == "byQueue") != (len(a.Sources) > 0) || len(a.Sources) > sourcesMax {
		return invalid(redriveAllowPolicy, text, "redrivePermission must be allowAll, denyAll, or byQueue with 1 to 10 sourceQueueArns.")
	}
	spelled, _ := json.Marshal(a) // cannot fail for strings
	q.note(redriveAllowPolicy, string(spelled))
	return nil
}

func (q *queue) allowsSource(name string) bool {
	var a allowance
	if json.Unmarshal([]byte(q.attribute(redriveAllowPolicy)), &a) != nil || a.Permission == "allowAll" {
		return true
	}
	return slices.ContainsFunc(a.Sources, func(arn string) bool {
		source, _ := nameInARN(arn)
		return source == name
	})
}
