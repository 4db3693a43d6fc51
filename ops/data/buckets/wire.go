package buckets

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
)

// Each request is a POST to one of these paths, with the bucket's address in its query. A change that the other end cannot
// follow gets a new number, so that programs of different versions say so.
const (
	verbOpen   = "/1/open"
	verbWrite  = "/1/write"
	verbRead   = "/1/read"
	verbRemove = "/1/remove"
	verbList   = "/1/list"
)

const (
	// sizeHeader says how many bytes a read will bring, while the store still sends them.
	sizeHeader = "Object-Bytes"
	// failureTrailer holds a Failure. It is a trailer because a read can fail after sending its size.
	failureTrailer = "Failure"
	// textMax limits a store's error text, because a proxy may respond with a whole page.
	textMax = 2000
)

// protocols is HTTP/2 without TLS, since the socket is private.
func protocols() *http.Protocols {
	var p http.Protocols
	p.SetUnencryptedHTTP2(true)
	return &p
}

func encodeFailure(err error) string {
	f := Failure{Text: err.Error()}
	if told, ok := errors.AsType[*Failure](err); ok {
		f = *told
	}
	for _, text := range []*string{&f.Text, &f.Code, &f.Message, &f.Network} {
		*text = (*text)[:min(len(*text), textMax)]
	}
	text, _ := json.Marshal(f) // it has only strings, numbers and booleans
	return base64.StdEncoding.EncodeToString(text)
}

func decodeFailure(trailer string) error {
	var f Failure
	text, err := base64.StdEncoding.DecodeString(trailer)
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	if err != nil {
		return fmt.Errorf("decode the error from %s: %w", ProgramName, err)
	}
	return &f
}
