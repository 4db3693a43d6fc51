package sqs

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const requireTLS = `{"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "sqs:*", "Resource": "*", "Condition": {"Bool": {"aws:SecureTransport": "false"}}}]}`

// changed returns requireTLS with one replacement.
func changed(t *testing.T, from, to string) string {
	t.Helper()
	require.Contains(t, requireTLS, from)
	return strings.Replace(requireTLS, from, to, 1)
}

func TestPoliciesThatRequireTLSAreEnforced(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		from, to string
		denies   bool
	}{
		{`"*"`, `{"AWS": "*"}`, true},
		{`"*"`, `{"AWS": ["*"]}`, true},
		{`"false"`, `false`, true},
		{`"false"`, `["False"]`, true},
		{`"false"`, `"false", "aws:PrincipalIsAWSService": "false"`, true},
		{`"Bool"`, `"BoolIfExists"`, true},
		{`"sqs:*"`, `"*"`, true},
		{`"sqs:*"`, `["sqs:ReceiveMessage", "SQS:Send*"]`, true},
		{`"sqs:*"`, `"sqs:SendMessage"`, true},
		{`"sqs:*"`, `"sqs:ReceiveMessage"`, false},
		{`"Resource": "*",`, ``, true},
		{`"Resource": "*"`, `"Resource": "arn:aws:sqs:eu-west-1:111122223333:mails"`, true},
		{`"Resource": "*"`, `"Resource": ["arn:aws:sqs:*:*:other", "arn:aws:sqs:*:*:ma*"]`, true},
		{`"Resource": "*"`, `"Resource": "arn:aws:sqs:*:*:other"`, false},
	} {
		text := changed(t, row.from, row.to)
		require.NoError(t, checkDenials(text, ""), text)
		rules := (&queue{notes: map[string]string{notePrefix + policy: text}}).tlsRules()
		require.Len(t, rules, 1, text)
		require.Equal(t, row.denies, rules[0].covers("SendMessageBatch", "mails"), text)
	}
}

func TestOtherDenyStatementsAreRejectedUnlessTheyAreStored(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		`{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "sqs:*"}}`,
		`{"statement": [{"Effect": "Allow"}, {"effect": "deny"}]}`,
		changed(t, `"*"`, `{"AWS": "111122223333"}`),
		changed(t, `"Principal"`, `"NotPrincipal"`),
		changed(t, `"Action"`, `"NotAction"`),
		changed(t, `"Resource"`, `"NotResource"`),
		changed(t, `"false"`, `"true"`),
		changed(t, `"false"`, `[{}]`),
		changed(t, `"false"}`, `"false"}, "NumericLessThan": {"aws:TlsVersion": "1.2"}`),
		changed(t, `SecureTransport`, `PrincipalIsAWSService`),
		changed(t, `SecureTransport`, `MultiFactorAuthPresent`),
	} {
		require.Error(t, checkDenials(text, ""), text)
		require.Error(t, checkDenials(text, requireTLS), text)
		require.NoError(t, checkDenials(text, text), text)
		require.Empty(t, (&queue{notes: map[string]string{notePrefix + policy: text}}).tlsRules(), text)
	}
	require.NoError(t, checkDenials(changed(t, "Deny", "Allow"), ""))
}
