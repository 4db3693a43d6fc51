package sqs

import (
	"context"
	"encoding/xml"
	"slices"
)

// entriesMax is the maximum number of messages in one batch or receive.
const entriesMax = 10

func (c *call) checkBatch(entries []entry) error {
	if len(entries) == 0 {
		return emptyBatch.with("There should be at least one %sRequestEntry in the request.", c.action)
	}
	if len(entries) > entriesMax {
		return tooManyEntries.with("Maximum number of entries per request are %d. You have sent %d.", entriesMax, len(entries))
	}
	for i := range entries {
		id := entries[i].ID
		if !isWord(id) {
			return invalidEntryID.with("A batch entry id can only contain alphanumeric characters, hyphens and underscores. It can be at most 80 letters long.")
		}
		if slices.ContainsFunc(entries[:i], func(other entry) bool { return other.ID == id }) {
			return entryIDsNotDistinct.with("Id %s repeated.", id)
		}
	}
	return nil
}

type batchResult struct {
	Successful []succeeded `json:",omitempty"`
	Failed     []failed    `json:",omitempty" xml:"BatchResultErrorEntry"`
}

type succeeded struct {
	XMLName xml.Name `json:"-"`
	ID      string   `json:"Id" xml:"Id"`
	sent
}

type failed struct {
	ID            string `json:"Id" xml:"Id"`
	SenderFault   bool
	Code, Message string
}

// batchOf builds a batch response by splitting the entries into successful and failed entries. For a send action, messages holds
// the result of sending each entry. For other actions, messages is nil.
func (c *call) batchOf(entries []entry, errs []error, messages []sent) (r batchResult) {
	for i, err := range errs {
		if err != nil {
			f := c.faultOf(err)
			r.Failed = append(r.Failed, failed{entries[i].ID, f.bySender() && f.code != throttled.code, f.code, f.message})
			continue
		}
		done := succeeded{XMLName: xml.Name{Local: c.action + "ResultEntry"}, ID: entries[i].ID}
		if messages != nil {
			done.sent = messages[i]
		}
		r.Successful = append(r.Successful, done)
	}
	return r
}

// A settling function deletes received messages or changes their visibility timeout. It returns either a list with an error or
// nil for each entry, or a single error that fails the whole call.
type settling func(c *call, ctx context.Context, name string, entries []entry) ([]error, error)

func single(do settling) queueAction {
	return func(c *call, ctx context.Context, name string, req *request) (result, error) {
		errs, err := do(c, ctx, name, []entry{req.entry})
		if err != nil {
			return nil, err
		}
		return nil, errs[0]
	}
}

func batched(do settling) queueAction {
	return func(c *call, ctx context.Context, name string, req *request) (result, error) {
		if err := c.checkBatch(req.Entries); err != nil {
			return nil, err
		}
		errs, err := do(c, ctx, name, req.Entries)
		return c.batchOf(req.Entries, errs, nil), err
	}
}
