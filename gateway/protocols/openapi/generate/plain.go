package main

import (
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/protocols/rest"
)

const plainTag = "Plain"

// addPlain adds each endpoint twice: for the default namespace, and for a named one.
func (d *document) addPlain() {
	d.tags = append(d.tags, object{"name": plainTag, "description": "Keys, queues, locks, configuration, schedules, services and metrics over plain HTTP. Unknown parameters are rejected."})
	namespace := rest.Param{Name: "namespace", Doc: "The namespace."}
	for _, e := range rest.Endpoints() {
		for _, op := range e.Operations {
			// A watch shares its method and path with a read. As another content type of that read it would make generated clients
			// send Accept: text/event-stream, and each of their reads would be a watch.
			member := strings.ToLower(op.Method)
			if op.Stream {
				member = "x-flotilla-watch"
			}
			d.addOperation(rest.Base+e.Path, member, op.Name, d.plainOperation(op, e.Params))
			if !e.OfTenant {
				d.addOperation(rest.NamespaceBase+e.Path, member, op.Name+"InNamespace", d.plainOperation(op, slices.Concat([]rest.Param{namespace}, e.Params)))
			}
		}
	}
}

func (d *document) plainOperation(op rest.Operation, inPath []rest.Param) object {
	responses := object{"default": ref("responses", "PlainError")}
	for _, answer := range op.Answers {
		responses[strconv.Itoa(answer.Status)] = d.response(answer)
	}
	operation := object{"tags": []string{plainTag}, "description": op.Doc, "responses": responses}
	if all := slices.Concat(parameters("path", inPath), parameters("query", op.Query), parameters("header", op.Headers)); len(all) > 0 {
		operation["parameters"] = all
	}
	if op.Body != "" {
		operation["requestBody"] = object{"description": op.Body, "required": true, "content": content("application/octet-stream", binarySchema())}
	}
	return operation
}

func (d *document) response(answer rest.Answer) object {
	headers := commonHeaders()
	for _, h := range answer.Headers {
		headers[h.Name] = parameter(h)
	}
	response := object{"description": answer.Doc, "headers": headers}
	switch {
	case answer.JSON != nil:
		response["content"] = content("application/json", d.schemaOf(reflect.TypeOf(answer.JSON)))
	case strings.HasPrefix(answer.ContentType, "text/"):
		response["content"] = content(answer.ContentType, object{"type": "string"})
	case answer.ContentType != "":
		response["content"] = content(answer.ContentType, binarySchema())
	}
	if answer.Events != nil {
		events := object{}
		for name, data := range answer.Events {
			if message, ok := data.(proto.Message); ok {
				events[name] = refTo(message.ProtoReflect().Descriptor())
			} else {
				events[name] = d.schemaOf(reflect.TypeOf(data))
			}
		}
		response["x-flotilla-events"] = events
	}
	return response
}

func parameters(in string, params []rest.Param) (all []object) {
	for _, p := range params {
		p.Required = p.Required || in == "path"
		one := parameter(p)
		one["name"], one["in"] = p.Name, in
		all = append(all, one)
	}
	return all
}

// parameter returns what parameters and headers have in common.
func parameter(p rest.Param) object {
	schema := object{"type": "string"}
	switch p.Kind {
	case rest.Text:
	case rest.Bool:
		schema = object{"type": "boolean"}
	case rest.Count:
		schema = object{"type": "integer", "format": "int64", "minimum": 0}
	case rest.Integer:
		schema = object{"type": "integer", "format": "int64"}
	case rest.Span:
		p.Doc += " A duration such as 30s, 5m or 7d."
	}
	if p.Values != nil {
		schema["enum"] = p.Values
	}
	one := object{"description": p.Doc, "schema": schema}
	if p.Required {
		one["required"] = true
	}
	return one
}

// schemaOf describes a Go type as encoding/json writes it. A struct gets a schema of its own: keyList becomes PlainKeyList.
func (d *document) schemaOf(t reflect.Type) object {
	switch t {
	case reflect.TypeFor[time.Time]():
		return timeSchema()
	case reflect.TypeFor[[]byte]():
		return base64Schema()
	}
	switch t.Kind() {
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.String:
		return object{"type": "string"}
	case reflect.Uint32:
		return uint32Schema()
	case reflect.Float64:
		return object{"type": "number", "format": "double"}
	case reflect.Pointer:
		return d.schemaOf(t.Elem())
	case reflect.Slice:
		return object{"type": "array", "items": d.schemaOf(t.Elem())}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": d.schemaOf(t.Elem())}
	case reflect.Struct:
		name := plainTag + strings.ToUpper(t.Name()[:1]) + t.Name()[1:]
		if d.schemas[name] == nil {
			d.addSchema(name, d.structSchema(t))
		}
		return ref("schemas", name)
	default:
		d.failf("%s has no schema: add one to schemaOf, or give a number of 64 bits the option `string`", t)
		return object{}
	}
}

func (d *document) structSchema(t reflect.Type) object {
	properties, required := object{}, []string{}
	for _, field := range reflect.VisibleFields(t) {
		if field.Anonymous {
			continue
		}
		name, option, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" || field.Tag.Get("doc") == "" {
			d.failf("%s.%s needs the tags json and doc", t, field.Name)
		}
		var schema object
		switch {
		case option == "string" && field.Type.Kind() == reflect.Uint64:
			schema = uint64Schema()
		case option == "string" && field.Type.Kind() == reflect.Int64:
			schema = int64Schema()
		default:
			schema = d.schemaOf(field.Type)
		}
		properties[name] = described(schema, field.Tag.Get("doc"))
		if option != "omitempty" {
			required = append(required, name)
		}
	}
	return object{"type": "object", "properties": properties, "required": required}
}
