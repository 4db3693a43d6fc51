package isolation

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// The varying variable lists the random or time-dependent response fields. Only their presence is compared.
var varying = []protoreflect.Name{
	"create_time", "expire_time", "start_time", "secret", "token", "replaced_by", "reset_after",
	"remaining_ttl", "cluster_id", "request_id", "since", "at", "sent_at", "oldest_at", "due_at", "next_at", "next", "publish_time",
}

// ofCaller lists the fields that differ between tenants because they hold an API key ID or a request hash. Only their presence is compared.
var ofCaller = []protoreflect.FullName{
	"flotilla.v1.APIKey.id", "flotilla.v1.APIKey.created_by", "flotilla.v1.SetIssuerResponse.version", "flotilla.v1.ListIssuersResponse.versions",
}

// describe formats a message in field number order.
func describe(m protoreflect.Message) string {
	var text strings.Builder
	var fields []protoreflect.FieldDescriptor
	m.Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		if f.Name() != "last_use_time" { // recorded asynchronously, so it may still be missing
			fields = append(fields, f)
		}
		return true
	})
	slices.SortFunc(fields, func(a, b protoreflect.FieldDescriptor) int { return cmp.Compare(a.Number(), b.Number()) })
	for _, f := range fields {
		value := m.Get(f)
		fmt.Fprintf(&text, "%s:", f.Name())
		switch {
		case slices.Contains(varying, f.Name()) || slices.Contains(ofCaller, f.FullName()):
			text.WriteString("*")
		case f.IsMap():
			var entries []string
			value.Map().Range(func(k protoreflect.MapKey, v protoreflect.Value) bool {
				entries = append(entries, fmt.Sprintf("%v=%v", k, v))
				return true
			})
			slices.Sort(entries)
			fmt.Fprint(&text, entries)
		case f.IsList():
			var elements []string
			for i := range value.List().Len() {
				elements = append(elements, describeValue(f, value.List().Get(i)))
			}
			if f.Name() == "api_keys" { // these are ordered by their random IDs
				slices.Sort(elements)
			}
			fmt.Fprint(&text, elements)
		default:
			text.WriteString(describeValue(f, value))
		}
		text.WriteString(" ")
	}
	return text.String()
}

func describeValue(f protoreflect.FieldDescriptor, value protoreflect.Value) string {
	switch f.Kind() {
	case protoreflect.MessageKind:
		return "{" + describe(value.Message()) + "}"
	case protoreflect.BytesKind, protoreflect.StringKind:
		return fmt.Sprintf("%q", value)
	default:
		return value.String()
	}
}

// keyID matches API key IDs, which are also random.
var keyID = regexp.MustCompile(`\b[a-z2-7]{16}\b`)

// The text method formats a response for comparison between tenants. Values from the request, such as a namespace name, are replaced with
// "?".
func (a answer) text(said ...string) string {
	var text string
	switch failed := new(connect.Error); {
	case a.err == nil:
		text = describe(a.message)
	case errors.As(a.err, &failed):
		text = fmt.Sprintf("%s %s", failed.Code(), failed.Message())
		for _, detail := range failed.Details() {
			text += " " + detail.Type()
			if message, err := detail.Value(); err == nil {
				text += describe(message.ProtoReflect())
			}
		}
	default:
		told := status.Convert(a.err)
		text = fmt.Sprintf("%s %s", told.Code(), told.Message())
		for _, detail := range told.Details() {
			if message, ok := detail.(proto.Message); ok {
				text += " " + describe(message.ProtoReflect())
			}
		}
	}
	for _, one := range said {
		text = strings.ReplaceAll(text, one, "?")
	}
	return keyID.ReplaceAllString(text, "*")
}
