package sqs

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// targetHeader holds the action's name in the JSON protocol.
const targetHeader = "X-Amz-Target"

// A form is one of the two SQS wire protocols.
type form int

const (
	queryForm form = iota // URL-encoded parameters, with XML responses
	jsonForm
)

// declaredForm guesses the protocol from the headers, for errors that are returned before the body is verified.
func declaredForm(r *http.Request) form {
	if r.Header.Get(targetHeader) == "" || strings.HasPrefix(r.Header.Get("Content-Type"), "application/x-www-form-urlencoded") {
		return queryForm
	}
	return jsonForm
}

// formOf returns the protocol of a verified request. Some query clients also send targetHeader. Content-Type must not decide,
// because it need not be signed: changing it would turn the text of a JSON message into parameters.
func formOf(r *http.Request, body []byte) form {
	switch {
	case r.Header.Get(targetHeader) == "":
		return queryForm
	case bytes.HasPrefix(bytes.TrimSpace(body), []byte("{")):
		return jsonForm
	case bytes.Contains(body, []byte("Action=")) || r.URL.Query().Has("Action"):
		return queryForm
	default:
		return jsonForm
	}
}

// A request holds the parameters of every action. The field names match those of the JSON protocol, ignoring case.
type request struct {
	QueueURL        string
	QueueName       string
	QueueNamePrefix string
	Attributes      map[string]string
	AttributeNames  []string
	Tags            map[string]string
	TagKeys         []string
	MaxResults      *int
	NextToken       string

	entry
	Entries []entry

	MaxNumberOfMessages         *int
	WaitTimeSeconds             *int
	MessageAttributeNames       []string
	MessageSystemAttributeNames []string
	ReceiveRequestAttemptID     *string

	Label         string
	AWSAccountIDs []string
	Actions       []string

	SourceArn                    string
	DestinationArn               string
	MaxNumberOfMessagesPerSecond *int
	TaskHandle                   string
}

// An entry holds the parameters for one message, in either a single-message request or a batch.
type entry struct {
	ID string

	MessageBody             string
	DelaySeconds            *int
	MessageAttributes       messageAttributes
	MessageSystemAttributes messageAttributes
	MessageGroupID          *string
	MessageDeduplicationID  *string

	ReceiptHandle     string
	VisibilityTimeout *int
}

// read reads the parameters of a request, and returns the name of its action.
func (f form) read(r *http.Request, body []byte, req *request) (action string, err error) {
	if f == queryForm {
		action, err = readQuery(r, body, req)
	} else {
		action, err = strings.TrimPrefix(r.Header.Get(targetHeader), "AmazonSQS."), readJSON(body, req)
	}
	if req.QueueURL == "" { // older clients send the request to the queue's URL instead
		req.QueueURL = strings.Trim(r.URL.Path, "/")
	}
	req.QueueName = nativeName(req.QueueName)
	return action, err
}

// valuesMax limits the number of values in a request, because decoded values use much more memory than their text. The
// largest valid batch has about 700.
const valuesMax = 4000

var errTooManyValues = malformedInput.with("The request has more than %d parameters.", valuesMax)

func readJSON(body []byte, req *request) error {
	if len(body) == 0 {
		return nil
	}
	if bytes.Count(body, []byte(",")) > valuesMax && commasOutsideText(body) > valuesMax {
		return errTooManyValues
	}
	err := json.Unmarshal(markBrokenText(body), req)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return malformedInput.with("The parameter %s has a value of another type: %s.", strings.TrimPrefix(wrong.Field, "entry."), wrong.Value)
	}
	if err != nil {
		return malformedInput.with("The request is malformed: %s.", err.Error())
	}
	return nil
}

func commasOutsideText(body []byte) (count int) {
	inText := false
	for i := 0; i < len(body); i++ {
		switch {
		case body[i] == '\\':
			i++
		case body[i] == '"':
			inText = !inText
		case body[i] == ',' && !inText:
			count++
		}
	}
	return count
}

// markBrokenText replaces invalid UTF-8 and unpaired surrogate escapes with U+FFFF, which SQS forbids, so that validation rejects
// the message. Otherwise, the JSON decoder would silently replace them with U+FFFD, which SQS allows, and an altered message
// would be stored.
func markBrokenText(body []byte) []byte {
	if !utf8.Valid(body) {
		body = bytes.ToValidUTF8(body, []byte("\uffff"))
	}
	for i := 0; i < len(body); i += 2 { // skip the backslash and the escaped character
		next := bytes.IndexByte(body[i:], '\\')
		if next < 0 {
			break
		}
		i += next
		first := escapedAt(body, i)
		switch {
		case !utf16.IsSurrogate(first):
		case utf16.DecodeRune(first, escapedAt(body, i+6)) != utf8.RuneError:
			i += 6
		default:
			copy(body[i:], `\uffff`)
		}
	}
	return body
}

// escapedAt returns the code unit of an escape such as \u00e9 that starts at index i, or 0 if there is none.
func escapedAt(body []byte, i int) rune {
	if i+6 > len(body) || body[i] != '\\' || body[i+1] != 'u' {
		return 0
	}
	number, _ := strconv.ParseUint(string(body[i+2:i+6]), 16, 16)
	return rune(number)
}
