package sqs

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDeletingAMessageOverSQSMarksItsTrackedJobAsDone(t *testing.T) {
	t.Parallel()
	node, e := start(t)
	u := user{t, e.viaGo()}
	mails := u.createNamed("mails", long())
	mustRun(t, node.Home, "queue", "set", "mails", "--job-retention", "1h")
	mails.set(long()) // setting attributes must not turn tracking off
	mails.send("hello")
	messages := mails.await(hidden(3600))
	require.Equal(t, []string{"hello"}, bodies(messages))
	require.Regexp(t, `(?m)^\d+ +running +1 `, mustRun(t, node.Home, "job", "list", "mails", "--state", "running"))
	mails.do("DeleteMessage", handle(messages[0]))
	require.Regexp(t, `(?m)^\d+ +done +1 `, mustRun(t, node.Home, "job", "list", "mails", "--state", "done"))
}
