package sqs

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

func requireNoneOrFault(t *testing.T, err error) {
	t.Helper()
	require.True(t, err == nil || errors.As(err, new(*faultError)), "%v", err)
}

// FuzzRead checks that decoding fails only with SQS errors, and that the attributes of a valid message survive being stored.
func FuzzRead(f *testing.F) {
	f.Add(`{"MessageBody":"a","MessageAttributes":{"n":{"DataType":"Number","StringValue":"1"},"b":{"DataType":"Binary.x","BinaryValue":"AP8="}}}`)
	f.Add(`{"Entries":[{"Id":"1","MessageBody":"\ud83d\ude00\\\ud83d","DelaySeconds":null}]}`)
	f.Add("Action=SendMessage&MessageBody=a&MessageAttribute.1.Name=a&MessageAttribute.1.Value.DataType=String&MessageAttribute.1.Value.StringValue=%0D")
	f.Add("Action=SendMessageBatch&SendMessageBatchRequestEntry.member.-1.Id=a&Attribute.Name=a&Tags=&a.b.c.d.e.f.g.h.i.j=k")
	f.Fuzz(func(t *testing.T, body string) {
		for _, in := range []form{queryForm, jsonForm} {
			var req request
			_, err := in.read(httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil), []byte(body), &req)
			requireNoneOrFault(t, err)
			for _, e := range append(req.Entries, req.entry) {
				if e.checkMessage(known{}) == nil {
					require.Equal(t, e.MessageAttributes.md5(), attributesIn(e.MessageAttributes.stored(), func(string) bool { return true }).md5())
				}
			}
		}
	})
}

// FuzzMarkBrokenText checks that markBrokenText changes a string only where the JSON decoder would have substituted U+FFFD.
func FuzzMarkBrokenText(f *testing.F) {
	for _, seed := range []string{`\ud83d\ude00`, `\\ud83d`, `\ude00\ud83d`, `\ud83d\ud83d\ude00`, "\xff", `\ud83d`, `\`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var plain, marked string
		if json.Unmarshal([]byte(`"`+text+`"`), &plain) != nil || strings.Contains(strings.ToLower(text), "fffd") || strings.Contains(text, "\ufffd") {
			markBrokenText([]byte(text))
			return
		}
		require.NoError(t, json.Unmarshal(markBrokenText([]byte(`"`+text+`"`)), &marked))
		if strings.Contains(plain, "\ufffd") {
			require.Contains(t, marked, "\uffff")
			require.NotContains(t, marked, "\ufffd")
		} else {
			require.Equal(t, plain, marked)
		}
	})
}

func FuzzSignature(f *testing.F) {
	const scope = "a/20260101/us-east-1/sqs/aws4_request"
	f.Add(algorithm+" Credential="+scope+", SignedHeaders=host;host;x-amz-date, Signature=00", "")
	f.Add("", "X-Amz-Algorithm="+algorithm+"&X-Amz-Credential="+scope+"&X-Amz-Date=20260101T000000Z&X-Amz-Expires=60&X-Amz-SignedHeaders=host&X-Amz-Signature=00")
	f.Fuzz(func(t *testing.T, header, query string) {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
		r.Header.Set("Authorization", header)
		r.Header.Set("X-Amz-Date", "20260101T000000Z")
		r.URL.RawQuery = query
		s, err := signatureOf(r, time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))
		if err == nil {
			err = s.verify(r, nil, "secret")
		}
		require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
	})
}

func FuzzHandle(f *testing.F) {
	f.Add("a group", uint64(7))
	f.Fuzz(func(t *testing.T, text string, number uint64) {
		c, group := &call{principal: &tenancy.Principal{Tenant: "acme"}}, strings.ToValidUTF8(text, "")
		_, err := c.parseHandle("q", text)
		requireNoneOrFault(t, err)
		given := c.handleOf("q", &flotillav1.Message{Receipt: "1-0-z", Id: number, Group: group, Priority: 9})
		h, err := c.parseHandle("q", given)
		require.NoError(t, err)
		require.Equal(t, []any{"1-0-z", number, group, uint32(9)}, []any{h.receipt, h.number, h.back.GetGroup(), h.back.GetPriority()})
		_, err = c.parseHandle("r", given)
		require.Error(t, err)
	})
}
