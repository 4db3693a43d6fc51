package sqs

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file verifies AWS Signature Version 4, sent in the Authorization header or in the URL. The AWS SDK can only create
// signatures, not verify them.

const (
	algorithm = "AWS4-HMAC-SHA256"
	// stampLayout is the format of a signature's timestamp.
	stampLayout = "20060102T150405Z"
	// skewMax is the maximum difference between a signature's timestamp and the node's clock.
	skewMax = 15 * time.Minute
	// presignedMax is the maximum lifetime of a signed URL.
	presignedMax = 7 * 24 * time.Hour
)

// A signature holds a request's signing parameters.
type signature struct {
	accessKeyID string
	// scope is the day, the region, the service and "aws4_request".
	scope []string
	// headers lists the signed headers, separated by semicolons.
	headers string
	stamp   string
	sum     string
}

// signatureOf parses a request's signature, and rejects it if it is malformed, old, or for another service. Any region is
// accepted: an access key is valid in one cluster, so the region adds no protection, and some clients guess it from the host name.
func signatureOf(r *http.Request, now time.Time) (signature, error) {
	parts, err := partsOf(r)
	if err != nil {
		return signature{}, err
	}
	for _, name := range []string{"Credential", "Signature", "SignedHeaders"} {
		if parts[name] == "" {
			return signature{}, incompleteSignature.with("Authorization header requires '%s' parameter.", name)
		}
	}

	credential := strings.Split(parts["Credential"], "/")
	if len(credential) != 5 {
		return signature{}, incompleteSignature.with("Credential must have exactly 5 slash-delimited elements, e.g. keyid/date/region/service/term.")
	}
	at, err := time.Parse(stampLayout, parts["Date"])
	if err != nil {
		return signature{}, incompleteSignature.with("Authorization header requires existence of either a 'X-Amz-Date' or a 'Date' header, in the form YYYYMMDD'T'HHMMSS'Z'.")
	}

	s := signature{credential[0], credential[1:], parts["SignedHeaders"], parts["Date"], parts["Signature"]}
	signed := strings.Split(s.headers, ";")
	switch {
	case !slices.Contains(signed, "host"):
		return s, wrongSignature.with("'Host' or ':authority' must be a 'SignedHeader' in the AWS Authorization.")
	case r.Header.Get(targetHeader) != "" && !slices.Contains(signed, "x-amz-target"): // otherwise a signed receive could be replayed as a purge
		return s, wrongSignature.with("'X-Amz-Target' must be a 'SignedHeader' in the AWS Authorization.")
	case s.scope[0] != at.Format("20060102"):
		return s, wrongSignature.with("Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP.")
	case s.scope[2] != "sqs":
		return s, wrongSignature.with("Credential should be scoped to correct service: 'sqs'.")
	case s.scope[3] != "aws4_request":
		return s, wrongSignature.with("Credential should be scoped with a valid terminator: 'aws4_request'.")
	}
	return s, checkTime(at, parts["Expires"], now.UTC())
}

// partsOf extracts the named components of a signature from the Authorization header or, if there is none, from the URL.
func partsOf(r *http.Request) (map[string]string, error) {
	parts := make(map[string]string, 5)
	named, list, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if named == "" {
		query := r.URL.Query()
		if named = query.Get("X-Amz-Algorithm"); named == "" {
			return nil, missingAuthentication.with("Request is missing Authentication Token")
		}
		for _, name := range []string{"Credential", "Signature", "SignedHeaders", "Date", "Expires"} {
			parts[name] = query.Get("X-Amz-" + name)
		}
	} else {
		for part := range strings.SplitSeq(list, ",") {
			name, value, _ := strings.Cut(strings.TrimSpace(part), "=")
			parts[name] = value
		}
		parts["Date"], parts["Expires"] = r.Header.Get("X-Amz-Date"), ""
		if at, err := http.ParseTime(r.Header.Get("Date")); parts["Date"] == "" && err == nil {
			parts["Date"] = at.Format(stampLayout)
		}
	}

	if named != algorithm {
		return nil, incompleteSignature.with("Unsupported AWS 'algorithm': sign with %s and an access key from 'flotilla key create --aws'.", algorithm)
	}
	return parts, nil
}

// checkTime rejects a signature that has expired or is dated in the future. AWS SDKs parse these error messages to correct
// for clock skew.
func checkTime(at time.Time, expires string, now time.Time) error {
	good := skewMax
	if expires != "" {
		seconds, err := strconv.ParseUint(expires, 10, 32)
		if good = time.Duration(seconds) * time.Second; err != nil || good > presignedMax {
			return incompleteSignature.with("X-Amz-Expires must be a number of seconds, less than a week.")
		}
	}
	if earliest := now.Add(-good); at.Before(earliest) {
		return wrongSignature.with("Signature expired: %s is now earlier than %s (%s - %d min.)", at.Format(stampLayout), earliest.Format(stampLayout), now.Format(stampLayout), good/time.Minute)
	}
	if latest := now.Add(skewMax); at.After(latest) {
		return wrongSignature.with("Signature not yet current: %s is still later than %s (%s + 15 min.)", at.Format(stampLayout), latest.Format(stampLayout), now.Format(stampLayout))
	}
	return nil
}

// verify rejects a request that was altered, or not signed with the secret.
func (s signature) verify(r *http.Request, body []byte, secret string) error {
	key := []byte("AWS4" + secret)
	for _, part := range s.scope {
		key = mac(key, part)
	}
	canonical := strings.Join([]string{r.Method, canonicalPath(r.URL), canonicalQuery(r.URL), s.canonicalHeaders(r), s.headers, hashOf(body)}, "\n")
	sum := mac(key, strings.Join([]string{algorithm, s.stamp, strings.Join(s.scope, "/"), hashOf([]byte(canonical))}, "\n"))
	if !hmac.Equal([]byte(hex.EncodeToString(sum)), []byte(s.sum)) {
		return wrongSignature.with("The request signature we calculated does not match the signature you provided. Check your AWS Secret Access Key and signing method.")
	}
	return nil
}

func mac(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

func hashOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// canonicalPath returns the path as the client sent it, normalized and escaped a second time, as Signature Version 4
// requires.
func canonicalPath(u *url.URL) string {
	sent := cmp.Or(u.EscapedPath(), "/")
	clean := path.Clean(sent)
	if strings.HasSuffix(sent, "/") && clean != "/" {
		clean += "/"
	}
	return strings.ReplaceAll(escape(clean), "%2F", "/")
}

// canonicalQuery returns the URL's parameters, except for the signature, sorted by escaped name and value.
func canonicalQuery(u *url.URL) string {
	if u.RawQuery == "" {
		return ""
	}
	var pairs [][2]string
	for name, values := range u.Query() {
		for _, value := range values {
			if name != "X-Amz-Signature" {
				pairs = append(pairs, [2]string{escape(name), escape(value)})
			}
		}
	}
	slices.SortFunc(pairs, func(a, b [2]string) int { return slices.Compare(a[:], b[:]) })
	joined := make([]string, len(pairs))
	for i, pair := range pairs {
		joined[i] = pair[0] + "=" + pair[1]
	}
	return strings.Join(joined, "&")
}

// escape percent-encodes everything except the unreserved characters of RFC 3986.
func escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

func (s signature) canonicalHeaders(r *http.Request) string {
	var lines strings.Builder
	seen := make(map[string]bool)
	for name := range strings.SplitSeq(strings.ToLower(s.headers), ";") {
		if seen[name] { // otherwise, listing a long header thousands of times would use gigabytes of memory
			continue
		}
		seen[name] = true
		values := r.Header.Values(name)
		switch name { // net/http removes these headers from r.Header, so they are taken from other fields
		case "host":
			values = []string{r.Host}
		case "transfer-encoding":
			values = r.TransferEncoding
		}
		lines.WriteString(name + ":")
		for i, value := range values {
			if i > 0 {
				lines.WriteByte(',')
			}
			lines.WriteString(strings.Join(strings.Fields(value), " "))
		}
		lines.WriteByte('\n')
	}
	return lines.String()
}
