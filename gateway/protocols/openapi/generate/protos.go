package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	_ "github.com/flotillakv/flotilla/proto/gen/flotilla/v1" // registers the files that are described
)

const apiPackage = "flotilla.v1"

// addProtos adds all services, messages and enums of the API.
func (d *document) addProtos(dir string) error {
	var files []protoreflect.FileDescriptor
	protoregistry.GlobalFiles.RangeFilesByPackage(apiPackage, func(file protoreflect.FileDescriptor) bool {
		files = append(files, file)
		return true
	})
	slices.SortFunc(files, func(a, b protoreflect.FileDescriptor) int { return cmp.Compare(a.Path(), b.Path()) })
	for _, file := range files {
		source, err := os.ReadFile(filepath.Join(dir, file.Path())) //nolint:gosec // the developer names the repository
		if err != nil {
			return err
		}
		d.comments.read(string(source))
	}
	// A service can use the messages of a later file, so all comments are read first.
	for _, file := range files {
		d.addTypes(file.Messages(), file.Enums())
		for i := range file.Services().Len() {
			d.addService(file.Services().Get(i))
		}
	}
	d.addConnectError()
	return nil
}

func (d *document) addService(service protoreflect.ServiceDescriptor) {
	tag := strings.TrimSuffix(string(service.Name()), "Service")
	d.tags = append(d.tags, object{"name": tag, "description": d.commentOf(service)})
	for i := range service.Methods().Len() {
		method := service.Methods().Get(i)
		operation := d.unary(method)
		if method.IsStreamingClient() || method.IsStreamingServer() {
			operation = d.stream(method)
		}
		operation["tags"] = []string{tag}
		d.addOperation(fmt.Sprintf("/%s/%s", service.FullName(), method.Name()), "post", string(method.Name()), operation)
	}
}

func (d *document) unary(method protoreflect.MethodDescriptor) object {
	doc := d.commentOf(method)
	if options, _ := method.Options().(*descriptorpb.MethodOptions); options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS {
		doc += "\n\nIt changes nothing, so it is safe to retry."
	}
	return object{
		"description": doc,
		"requestBody": object{"required": true, "content": content("application/json", refTo(method.Input()))},
		"responses": object{
			"200":     object{"description": d.commentOf(method.Output()), "headers": commonHeaders(), "content": content("application/json", refTo(method.Output()))},
			"default": ref("responses", "ConnectError"),
		},
	}
}

// stream describes the bodies as bytes, because parsing them as one JSON value would fail.
func (d *document) stream(method protoreflect.MethodDescriptor) object {
	kind, requests := "server", "The request is one %s"
	if method.IsStreamingClient() {
		kind, requests = "bidirectional", "It needs HTTP/2. The request is a stream of %s"
	}
	frames := content("application/connect+json", binarySchema())
	return object{
		"description": d.commentOf(method) + fmt.Sprintf("\n\nThis is a stream: call it through gRPC or Connect stubs. "+requests+", and the response is a stream of %s.",
			schemaName(method.Input()), schemaName(method.Output())),
		"x-flotilla-stream": object{"kind": kind, "request": refTo(method.Input()), "response": refTo(method.Output())},
		"requestBody": object{
			"required": true, "content": frames,
			"description": "Each message is a frame: a zero byte, its length in four bytes (big-endian), and its JSON.",
		},
		"responses": object{"200": object{
			"headers": commonHeaders(), "content": frames,
			"description": "Framed like the request. The last frame starts with the byte 2, and has a ConnectError in `error` if the call failed. The status is 200 even then.",
		}},
	}
}

func (d *document) addTypes(messages protoreflect.MessageDescriptors, enums protoreflect.EnumDescriptors) {
	for i := range enums.Len() {
		d.addEnum(enums.Get(i))
	}
	for i := range messages.Len() {
		if message := messages.Get(i); !message.IsMapEntry() {
			d.addMessage(message)
			d.addTypes(message.Messages(), message.Enums())
		}
	}
}

func (d *document) addEnum(enum protoreflect.EnumDescriptor) {
	var names []string
	lines := []string{d.commentOf(enum), ""}
	for i := range enum.Values().Len() {
		name := string(enum.Values().Get(i).Name())
		names, lines = append(names, name), append(lines, fmt.Sprintf("- `%s`: %s", name, d.comment(localName(enum)+"."+name)))
	}
	d.addSchema(schemaName(enum), object{"type": "string", "enum": names, "description": strings.Join(lines, "\n")})
}

// addMessage requires no field, since protobuf leaves out those that are zero.
func (d *document) addMessage(message protoreflect.MessageDescriptor) {
	properties, doc := object{}, []string{d.commentOf(message)}
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		schema := d.valueSchema(field)
		if field.IsList() {
			schema = object{"type": "array", "items": schema}
		}
		properties[field.JSONName()] = described(schema, d.commentOf(field))
	}
	// Each member of a oneof forbids those after it. With oneOf, generators would make a union of the whole message.
	excludes := object{}
	for i := range message.Oneofs().Len() {
		oneof := message.Oneofs().Get(i)
		var names []string
		for j := range oneof.Fields().Len() {
			names = append(names, oneof.Fields().Get(j).JSONName())
		}
		for j, name := range names[:len(names)-1] {
			excludes[name] = object{"propertyNames": object{"not": object{"enum": names[j+1:]}}}
		}
		if len(names) > 1 {
			doc = append(doc, strings.TrimSpace(fmt.Sprintf("At most one of `%s` is set. %s", strings.Join(names, "`, `"), d.comments[localName(oneof)])))
		}
	}
	schema := object{"type": "object", "description": strings.Join(doc, "\n\n"), "properties": properties}
	if len(excludes) > 0 {
		schema["dependentSchemas"] = excludes
	}
	d.addSchema(schemaName(message), schema)
}

// valueSchema describes one value of a field as protojson writes it.
func (d *document) valueSchema(field protoreflect.FieldDescriptor) object {
	if field.IsMap() {
		return object{"type": "object", "additionalProperties": d.valueSchema(field.MapValue())}
	}
	switch field.Kind() {
	case protoreflect.BoolKind:
		return object{"type": "boolean"}
	case protoreflect.StringKind:
		return object{"type": "string"}
	case protoreflect.BytesKind:
		return base64Schema()
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return object{"type": "integer", "format": "int32"}
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return uint32Schema()
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return int64Schema()
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return uint64Schema()
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return object{"type": "number", "format": field.Kind().String()}
	case protoreflect.EnumKind:
		return refTo(field.Enum())
	default:
		return d.messageSchema(field.Message())
	}
}

func (d *document) messageSchema(message protoreflect.MessageDescriptor) object {
	switch message.FullName() {
	case "google.protobuf.Timestamp":
		return timeSchema()
	case "google.protobuf.Duration":
		return object{"type": "string", "pattern": `^-?[0-9]+(\.[0-9]{1,9})?s$`, "description": `In seconds, such as "30s" or "0.5s".`}
	case "google.protobuf.Any":
		return object{
			"type": "object", "additionalProperties": true,
			"description": `It has the fields of that message, and its name as "@type", such as "type.googleapis.com/flotilla.v1.GetLockRequest".`,
		}
	}
	if message.ParentFile().Package() != apiPackage {
		d.failf("%s has no schema: add one to messageSchema", message.FullName())
	}
	return refTo(message)
}

func (d *document) addConnectError() {
	var codes []string
	for code := connect.CodeCanceled; code <= connect.CodeUnauthenticated; code++ {
		codes = append(codes, code.String())
	}
	d.addSchema("ConnectError", object{
		"type": "object", "description": "The error of an RPC.", "required": []string{"code"},
		"properties": object{
			"code":    object{"type": "string", "enum": codes, "description": "The status code, as in gRPC."},
			"message": object{"type": "string", "description": "A human-readable description of the error and how to fix it."},
			"details": object{
				"type": "array", "items": ref("schemas", "ConnectErrorDetail"),
				"description": "An ErrorInfo, whose `reason` applications should check, followed by a google.rpc.RetryInfo if a retry can succeed.",
			},
		},
	})
	d.addSchema("ConnectErrorDetail", object{
		"type": "object", "description": "An error detail.", "required": []string{"type", "value"},
		"properties": object{
			"type":  object{"type": "string", "description": "The message type, such as flotilla.v1.ErrorInfo."},
			"value": object{"type": "string", "description": "The protobuf encoding, in base64 without padding."},
			"debug": object{"type": "object", "additionalProperties": true, "description": "The JSON encoding."},
		},
	})
}

func (d *document) commentOf(of protoreflect.Descriptor) string { return d.comment(localName(of)) }

func (d *document) comment(name string) string {
	if d.comments[name] == "" {
		d.failf("%s has no comment above it in its proto file", name)
	}
	return d.comments[name]
}

func localName(of protoreflect.Descriptor) string {
	return strings.TrimPrefix(string(of.FullName()), apiPackage+".")
}

// schemaName has no dots, so that it can name a class: CompareRelation.
func schemaName(of protoreflect.Descriptor) string { return strings.ReplaceAll(localName(of), ".", "") }

func refTo(of protoreflect.Descriptor) object { return ref("schemas", schemaName(of)) }
