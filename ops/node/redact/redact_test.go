package redact

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlySecretsAreRedacted(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"key flk_mfrggzdfmztwq2lk_4r7caaaa is unknown":             "key REDACTED is unknown",
		"Bearer flo_first-one_aaaaaaaaaaaaaaaaaaaaaaaa":            "Bearer REDACTED",
		"token=eyJhbGciOi.eyJzdWIi.c2ln x":                         "token=REDACTED x",
		"AGE-SECRET-KEY-1ABC AKIAAAAAAAAAAAAAAAAA":                 "REDACTED REDACTED",
		"a -----BEGIN EC " + "PRIVATE KEY-----\nMHc\n":             "a REDACTED",
		`{"to":"s3://me:pw@bucket/x?a=1\u0026sig=2","n":1}`:        `{"to":"s3://REDACTED@bucket/x?REDACTED","n":1}`,
		`err="Put \"http://127.0.0.1:1/b?sig=2\": refused"`:        `err="Put \"http://127.0.0.1:1/b?REDACTED\": refused"`,
		"flotilla_shards 3 at https://n1.example.com:7700/status?": "flotilla_shards 3 at https://n1.example.com:7700/status?",
	} {
		require.Equal(t, want, Text(text))
	}
	require.Equal(t, `key REDACTED at "http://n1"`, Quoted(`key "a\"b" at "http://n1"`))
	require.Equal(t, "REDACTED in /home/somebody", Variables("long-secret in /home/somebody", []string{"AWS_SECRET_ACCESS_KEY=long-secret", "HOME=/home/somebody"}))
}
