package queue

import (
	"strings"
	"unicode/utf8"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// A job's record outlives its message, so it keeps excerpts of what the job was sent with and of why it failed. They are short,
// because each change of state rewrites the record, and because they count toward finishedBytesMax.
const (
	kindBytesMax      = 128
	argumentsBytesMax = 256
	failureBytesMax   = 512
	// failureHeadBytes is the part of a long failure reason that is taken from its beginning.
	failureHeadBytes = 192
)

// kindAttribute is the attribute in which the SDKs send a job's type.
const kindAttribute = "kind"

func summarize(tx procedure.Tx, m *flotillav1.Message) *flotillav1.JobSummary {
	if predatesJobSummaries(tx) {
		return nil
	}
	body := m.GetBody()
	size := min(len(body), argumentsBytesMax)
	for size < len(body) && size > argumentsBytesMax-utf8.UTFMax+1 && !utf8.RuneStart(body[size]) { // text must stay valid
		size--
	}
	return &flotillav1.JobSummary{
		Kind: beginningOf(m.GetAttributes()[kindAttribute], kindBytesMax), Group: m.GetGroup(),
		Arguments: body[:size], ArgumentsSize: uint32(len(body)),
	}
}

// shortenFailure keeps both ends of a long reason. A Python traceback names the cause in its last line, and a JavaScript error or a
// Go panic in its first.
func shortenFailure(tx procedure.Tx, text string) string {
	if len(text) <= failureBytesMax || predatesJobSummaries(tx) {
		return beginningOf(text, failureBytesMax)
	}
	const gap = " … "
	tail := text[len(text)-(failureBytesMax-failureHeadBytes-len(gap)):]
	return beginningOf(text, failureHeadBytes) + gap + strings.ToValidUTF8(tail, "")
}

// hideSummaries removes the summaries of the jobs whose messages the caller may not read. A handle is often passed to a browser,
// which may learn the job's state and result, but not its arguments.
func hideSummaries(permissions tenancy.Permissions, namespace string, jobs ...*flotillav1.Job) {
	for _, j := range jobs {
		held := j.GetCurrentQueue() != "" && mayRead(permissions, namespace, j.GetCurrentQueue())
		if j.GetSummary() != nil && !held && !mayRead(permissions, namespace, j.GetQueue()) {
			j.Summary = nil
		}
	}
}

// mayRead reports whether a caller may see the messages of a queue.
func mayRead(permissions tenancy.Permissions, namespace, queue string) bool {
	name := tenancy.OneKey([]byte(queue))
	return permissions.Allow(receives, namespace, name) || permissions.Allow(tenancy.ActionInspect, namespace, name)
}
