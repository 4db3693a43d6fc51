package sqs

import (
	"crypto/md5" //nolint:gosec // SQS uses MD5 for its checksums
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/flotillakv/flotilla/shards/procedure"
)

// SQS message metadata that has no field in QueueService is stored in message attributes with these names.
const (
	ownPrefix = "aws."
	// typesAttribute holds a JSON object with the data type of each attribute whose type is not plain String. Binary values
	// are stored as base64.
	typesAttribute  = ownPrefix + "types"
	senderAttribute = procedure.SenderAttribute
	traceAttribute  = ownPrefix + "trace"
	dedupAttribute  = ownPrefix + "dedup"
)

const (
	attributesMax          = 10
	attributeNameCharsMax  = 256
	labelCharsMax          = 128 // the limit for message group IDs and deduplication IDs
	traceHeader            = "AWSTraceHeader"
	traceBytesMax          = 1024
	allowedCharactersShown = "#x9 | #xA | #xD | #x20 to #xD7FF | #xE000 to #xFFFD | #x10000 to #x10FFFF"
)

type messageAttribute struct {
	StringValue string `json:",omitempty" xml:",omitempty"`
	BinaryValue blob   `json:",omitempty" xml:",omitempty"`
	DataType    string
}

// baseType returns the data type without its custom suffix, such as "Number" for "Number.float".
func (a messageAttribute) baseType() string {
	base, _, _ := strings.Cut(a.DataType, ".")
	return base
}

// forbiddenIn returns the first character that SQS forbids because XML cannot represent it. Invalid UTF-8 is also forbidden.
func forbiddenIn(text string) (r rune, found bool) {
	for i, r := range text {
		switch {
		case r == utf8.RuneError && !strings.HasPrefix(text[i:], string(utf8.RuneError)):
			return rune(text[i]), true
		case r < ' ' && r != '\t' && r != '\n' && r != '\r', r == 0xfffe, r == 0xffff:
			return r, true
		}
	}
	return 0, false
}

// checkLabel validates an optional message group ID, deduplication ID or receive attempt ID.
func checkLabel(parameter string, label *string) error {
	if label != nil && (*label == "" || len(*label) > labelCharsMax || strings.ContainsFunc(*label, func(r rune) bool { return r <= ' ' || r > '~' })) {
		return invalid(parameter, *label, parameter+" can only include alphanumeric and punctuation characters. 1 to 128 in length.")
	}
	return nil
}

var decimal = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?$`)

// isNumber reports whether text is a valid SQS number: zero, or up to 38 significant digits with a magnitude from 1e-128 to
// 1e126.
func isNumber(text string) bool {
	parts := decimal.FindStringSubmatch(text)
	if parts == nil {
		return false
	}
	digits := strings.Trim(strings.Replace(parts[1], ".", "", 1), "0")
	value, _ := strconv.ParseFloat(text, 64) // on overflow or underflow, the result fails the range check below
	return digits == "" || len(digits) <= 38 && math.Abs(value) >= 1e-128 && math.Abs(value) <= 1e126
}

func (m messageAttributes) check() error {
	if len(m) > attributesMax {
		return invalidParameter.with("Number of message attributes [%d] exceeds the allowed maximum [%d].", len(m), attributesMax)
	}
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if err := checkAttributeName(name); err != nil {
			return err
		}
		if err := m[name].check(name); err != nil {
			return err
		}
	}
	return nil
}

func checkAttributeName(name string) error {
	lower := strings.ToLower(name)
	switch {
	case name == "":
		return invalidParameter.with("The request must contain non-empty message (user) attribute names.")
	case len(name) > attributeNameCharsMax:
		return invalidParameter.with("Message (user) attribute name must be shorter than %d bytes.", attributeNameCharsMax)
	case strings.HasPrefix(lower, ownPrefix) || strings.HasPrefix(lower, "amazon."):
		return invalidParameter.with("You can't use message attribute names beginning with 'AWS.' or 'Amazon.'. These strings are reserved for internal use.")
	case name[0] == '.' || name[len(name)-1] == '.' || strings.Contains(name, ".."),
		strings.ContainsFunc(name, func(r rune) bool {
			return !unicode.IsLetter(r) && !isAlphanumeric(r) && r != '-' && r != '_' && r != '.'
		}):
		return invalidParameter.with("Message (user) attribute name '%s' is invalid: it can contain letters, digits, hyphens, underscores and single dots between them.", name)
	}
	return nil
}

func (a messageAttribute) check(name string) error {
	base := a.baseType()
	_, inType := forbiddenIn(a.DataType)
	r, inValue := forbiddenIn(a.StringValue)
	switch {
	case a.DataType == "":
		return invalidParameter.with("The message attribute '%s' must contain non-empty message attribute type.", name)
	case base != "String" && base != "Number" && base != "Binary" || len(a.DataType) > attributeNameCharsMax || inType:
		return invalidParameter.with("The type of message (user) attribute '%s' is invalid. You must use only the following supported type prefixes: Binary, Number, String.", name)
	case base == "Binary" && len(a.BinaryValue) == 0, base != "Binary" && a.StringValue == "":
		return invalidParameter.with("Message (user) attribute '%s' must contain a non-empty value of type '%s'.", name, base)
	case len(a.BinaryValue) > 0 && a.StringValue != "":
		return invalidParameter.with("Message (user) attribute '%s' must contain only one value.", name)
	case inValue:
		return invalidParameter.with("Invalid binary character '#x%X' was found in the value of message (user) attribute '%s', the set of allowed characters is %s", r, name, allowedCharactersShown)
	case base == "Number" && !isNumber(a.StringValue):
		return invalidParameter.with("Can't cast the value of message (user) attribute '%s' to a number.", name)
	}
	return nil
}

// size returns the number of bytes that the attributes add to the size of their message.
func (m messageAttributes) size() (bytes int) {
	for name, a := range m {
		bytes += len(name) + len(a.DataType) + len(a.StringValue) + len(a.BinaryValue)
	}
	return bytes
}

// md5 returns the checksum of the attributes as SQS defines it, or "" if there are none. The attributes are hashed in name
// order, with each field prefixed by its length.
func (m messageAttributes) md5() string {
	if len(m) == 0 {
		return ""
	}
	var all []byte
	add := func(part string) { all = append(binary.BigEndian.AppendUint32(all, uint32(len(part))), part...) }
	for _, name := range slices.Sorted(maps.Keys(m)) {
		a := m[name]
		add(name)
		add(a.DataType)
		if a.baseType() == "Binary" {
			all = append(all, 2)
			add(string(a.BinaryValue))
		} else {
			all = append(all, 1)
			add(a.StringValue)
		}
	}
	return md5Of(all)
}

func md5Of(data []byte) string {
	sum := md5.Sum(data) //nolint:gosec // SQS uses MD5 for its checksums
	return hex.EncodeToString(sum[:])
}

// stored converts the attributes to the string map that QueueService stores.
func (m messageAttributes) stored() map[string]string {
	stored, types := make(map[string]string, len(m)+2), make(map[string]string)
	for name, a := range m {
		if stored[name] = a.StringValue; a.baseType() == "Binary" {
			stored[name] = a.BinaryValue.String()
		}
		if a.DataType != "String" {
			types[name] = a.DataType
		}
	}
	if len(types) > 0 {
		text, _ := json.Marshal(types) // cannot fail for a map of strings
		stored[typesAttribute] = string(text)
	}
	return stored
}

// attributesIn converts stored message attributes back to SQS attributes. It is the inverse of messageAttributes.stored, but
// returns only the attributes that the given function selects. It also handles messages that were sent through QueueService: a
// value that is not valid SQS text gets the type Binary, and an attribute that SQS cannot represent at all is omitted.
func attributesIn(stored map[string]string, wanted func(name string) bool) messageAttributes {
	var types map[string]string
	if text, ok := stored[typesAttribute]; ok {
		_ = json.Unmarshal([]byte(text), &types) // on error, the attributes default to String
	}

	m := make(messageAttributes)
	for name, value := range stored {
		if _, forbidden := forbiddenIn(name); forbidden || value == "" || strings.HasPrefix(name, ownPrefix) || !wanted(name) {
			continue
		}
		a := messageAttribute{DataType: types[name], StringValue: value}
		if a.baseType() == "Binary" {
			if decoded, err := base64.StdEncoding.DecodeString(value); err == nil {
				a.StringValue, a.BinaryValue = "", decoded
			}
		}
		if a.DataType == "" || a.check(name) != nil {
			a = messageAttribute{DataType: "String", StringValue: value}
		}
		if _, forbidden := forbiddenIn(a.StringValue); forbidden {
			a = messageAttribute{DataType: "Binary", BinaryValue: blob(value)}
		}
		m[name] = a
	}
	return m
}

// messageID derives the SQS message ID from a message's number. Applications expect a globally unique UUID, so the number is
// hashed together with the cluster, tenant and namespace.
func (c *call) messageID(number uint64) string {
	sum := sha256.Sum256([]byte(c.cfg.ClusterID + "/" + string(c.principal.Tenant) + "/" + c.namespace + "/" + strconv.FormatUint(number, 10)))
	sum[6], sum[8] = sum[6]&0x0f|0x40, sum[8]&0x3f|0x80 // set the UUID version and variant bits
	digits := hex.EncodeToString(sum[:16])
	return digits[:8] + "-" + digits[8:12] + "-" + digits[12:16] + "-" + digits[16:20] + "-" + digits[20:]
}

// sequenceNumber formats a message's number with twenty digits, as in SQS, so that sequence numbers also sort correctly as
// strings.
func sequenceNumber(number uint64) string { return fmt.Sprintf("1%019d", number) }
