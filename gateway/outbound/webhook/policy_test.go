package webhook

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestCheckURL(t *testing.T) {
	for _, raw := range []string{"https://a.test", "HTTPS://A.test.:8443/a%20b?c=d", "https://1.2.3.4", "https://[2600::1]/"} {
		require.NoError(t, Policy{}.CheckURL(raw), raw)
	}
	for _, raw := range []string{
		"", "a.test", "ftp://a.test", "https:a.test", "http://a.test", "http://1.2.3.4", "https://u:hunter2@a.test", "https://a.test/%hunter2",
		"https://a.test/\r\n", "https://a.test/?a b", "https://a.test#b", "https://a.test:0", "https://a.test:65536", "https://a..test",
		"https://10.0.0.1", "https://[::1]", "https://LOCALHOST.", "https://127.1", "https://0x7f000001", "https://a.test/" + strings.Repeat("x", URLBytesMax),
	} {
		err := Policy{}.CheckURL(raw)
		require.ErrorContains(t, err, "invalid URL", raw)
		require.NotContains(t, err.Error(), "hunter2")
	}
	require.NoError(t, Policy{Allowed: Loopback()}.CheckURL("http://localhost:3000"))
}

func TestCheckHeaders(t *testing.T) {
	plain := map[string]string{"X-Team": "a"}
	require.NoError(t, CheckHeaders(plain, map[string]string{"Authorization": "Bearer hunter2"}))
	for name, value := range map[string]string{
		"A": "hunter2\r\nB: c", "Authorization: hunter2": "", "": "a", "HOST": "a", "Webhook-Id": "a", "User-Agent": "a", "x-team": "b",
		"Large": strings.Repeat("x", HeaderBytesMax),
	} {
		err := CheckHeaders(plain, map[string]string{name: value})
		require.Error(t, err, name)
		require.NotContains(t, err.Error(), "hunter2")
	}
}

func FuzzParsers(f *testing.F) {
	for _, seed := range []string{"https://a.test:1/b?c", "120", "whsec_AAAA", "\xff\n"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if u, err := (Policy{}).parseURL(text); err == nil {
			require.Equal(t, "https", u.Scheme)
			require.Nil(t, u.User)
		}
		if key, err := parseSecret(text); err == nil {
			require.GreaterOrEqual(t, len(key), 24)
		}
		delay := retryAfter(text, time.Unix(0, 0))
		require.Equal(t, min(max(delay, 0), DelayMax), delay)
		line := excerpt([]byte(text), nil)
		require.True(t, utf8.ValidString(line))
		require.LessOrEqual(t, len(line), excerptBytesMax)
	})
}
