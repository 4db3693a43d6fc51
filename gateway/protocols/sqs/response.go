package sqs

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/xml"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
)

// A result is the response of an action: a struct with tags for both JSON and XML, or nil if the action returns nothing.
type result any

const xmlNamespace = "http://queue.amazonaws.com/doc/2012-11-05/"

func element(name string) xml.StartElement { return xml.StartElement{Name: xml.Name{Local: name}} }

// encode serializes the result of an action as JSON or XML.
func (f form) encode(action string, r result, requestID string) ([]byte, error) {
	var out bytes.Buffer
	if f == jsonForm {
		if r == nil {
			return []byte("{}"), nil
		}
		encoder := json.NewEncoder(&out)
		encoder.SetEscapeHTML(false)
		err := encoder.Encode(r)
		return out.Bytes(), err
	}

	out.WriteString(xml.Header)
	encoder := xml.NewEncoder(&out)
	root := xml.StartElement{Name: xml.Name{Space: xmlNamespace, Local: action + "Response"}}
	err := errors.Join(
		encoder.EncodeToken(root),
		encoder.EncodeElement(r, element(action+"Result")), // EncodeElement writes nothing if r is nil
		encoder.EncodeElement(struct {
			ID string `xml:"RequestId"`
		}{requestID}, element("ResponseMetadata")),
		encoder.EncodeToken(root.End()),
		encoder.Close(),
	)

	if out.Len() < 512 { // use a self-closing tag for an empty result, because some clients search for that exact text
		return bytes.Replace(out.Bytes(), []byte("<"+action+"Result></"+action+"Result>"), []byte("<"+action+"Result/>"), 1), err
	}
	return out.Bytes(), err
}

func (f form) write(w http.ResponseWriter, status int, body []byte) {
	if f == jsonForm {
		w.Header().Set("Content-Type", "application/x-amz-json-1.0")
	} else {
		w.Header().Set("Content-Type", "text/xml")
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // fails only if the client has disconnected
}

func (f form) writeFault(w http.ResponseWriter, fault *faultError, requestID string) {
	side := "Receiver"
	if fault.bySender() {
		side = "Sender"
	}
	var body []byte
	switch {
	case f == jsonForm:
		// Even when they use the JSON protocol, the AWS SDKs report the query protocol's error codes to applications. They read
		// the code from this header.
		w.Header().Set("X-Amzn-Query-Error", fault.code+";"+side)
		body, _ = json.Marshal(map[string]string{"__type": fault.shapeName(), "message": fault.message}) // cannot fail for strings
	case fault.kind == unknownOperation:
		body = []byte("<UnknownOperationException/>\n")
	default:
		type detail struct{ Type, Code, Message, Detail string }
		body, _ = xml.Marshal(struct { // cannot fail for strings
			XMLName   xml.Name
			Error     detail
			RequestID string `xml:"RequestId"`
		}{xml.Name{Space: xmlNamespace, Local: "ErrorResponse"}, detail{side, fault.code, fault.message, ""}, requestID})
	}
	f.write(w, fault.status, body)
}

// These maps are encoded as objects in JSON, and as one element per entry in XML.
type (
	attributes        map[string]string
	tags              map[string]string
	messageAttributes map[string]messageAttribute
)

// MarshalXML implements xml.Marshaler.
func (a attributes) MarshalXML(e *xml.Encoder, start xml.StartElement) error {
	return encodeMap(e, start, "Name", a)
}

// MarshalXML implements xml.Marshaler.
func (t tags) MarshalXML(e *xml.Encoder, start xml.StartElement) error {
	return encodeMap(e, start, "Key", t)
}

// MarshalXML implements xml.Marshaler.
func (m messageAttributes) MarshalXML(e *xml.Encoder, start xml.StartElement) error {
	return encodeMap(e, start, "Name", m)
}

func encodeMap[V any](e *xml.Encoder, start xml.StartElement, key string, entries map[string]V) error {
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		err := errors.Join(e.EncodeToken(start), e.EncodeElement(name, element(key)), e.EncodeElement(entries[name], element("Value")), e.EncodeToken(start.End()))
		if err != nil {
			return err
		}
	}
	return nil
}

// blob is binary data, which both protocols encode as base64.
type blob []byte

// MarshalXML implements xml.Marshaler.
func (b blob) MarshalXML(e *xml.Encoder, start xml.StartElement) error {
	return e.EncodeElement(b.String(), start)
}

func (b blob) String() string { return base64.StdEncoding.EncodeToString(b) }
