package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
)

const introduction = "The Flotilla API port serves two APIs. Both accept an API key or a token as `Authorization: Bearer`.\n\n" +
	"**Plain HTTP**, under `/v1/`, covers keys, queues and locks, with values and messages as raw bodies. Every GET also supports HEAD. Errors are an `Error`.\n\n" +
	"**RPCs**, at `/flotilla.v1.{Service}/{Method}`, are the whole API in the Connect protocol: a POST with a JSON body, which is at least `{}`. " +
	"Errors are a `ConnectError`. The same paths serve gRPC and gRPC-Web.\n\n" +
	"RPCs use the protobuf JSON mapping: 64-bit integers are strings, bytes are base64, enums are names, and durations are seconds with the suffix `s`. " +
	"Responses omit fields that are zero, false or empty. Field names are in lowerCamelCase. The descriptions use the names from the proto files, " +
	"such as `request_id`, which requests may also use. Requests with unknown fields are rejected. " +
	"Later versions may add fields and enum values to responses, so clients must tolerate them.\n\n" +
	"**Streams** cannot be described in OpenAPI 3.1, so clients generated from this document cannot read them. Streaming RPCs list their messages in " +
	"`x-flotilla-stream`: use gRPC or Connect stubs for them. Plain HTTP watches use server-sent events, described in `x-flotilla-watch`."

// An object is a JSON object. Its members are sorted by name.
type object = map[string]any

// A document is the description being built.
type document struct {
	comments comments
	paths    map[string]object
	schemas  object
	tags     []object
	// names are the operations' ids in lower case, because generators of clients change the case.
	names map[string]bool
	errs  []error
}

// describe returns the text of openapi.json. protoDir is the root of the proto files.
func describe(protoDir string) ([]byte, error) {
	d := &document{comments: comments{}, paths: map[string]object{}, schemas: object{}, names: map[string]bool{}}
	d.addPlain()
	d.addPublic()
	if err := d.addProtos(protoDir); err != nil {
		return nil, err
	}
	if err := errors.Join(d.errs...); err != nil {
		return nil, err
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	err := encoder.Encode(struct {
		OpenAPI    string            `json:"openapi"`
		Info       object            `json:"info"`
		Security   []object          `json:"security"`
		Tags       []object          `json:"tags"`
		Paths      map[string]object `json:"paths"`
		Components object            `json:"components"`
	}{
		OpenAPI:  "3.1.0",
		Info:     object{"title": "Flotilla", "version": "1", "description": introduction, "license": object{"name": "Apache-2.0", "url": "https://www.apache.org/licenses/LICENSE-2.0"}},
		Security: []object{{"bearer": []string{}}},
		Tags:     d.tags,
		Paths:    d.paths,
		Components: object{
			"schemas":         d.schemas,
			"securitySchemes": object{"bearer": object{"type": "http", "scheme": "bearer", "description": "An API key or a token."}},
			"headers": object{
				intercept.RequestIDHeader: header("Identifies the call in logs and error reports."),
				meter.ReadUnitsHeader:     header("The read units that the call used."),
				meter.WriteUnitsHeader:    header("The write units that the call used."),
			},
			"responses": object{
				"PlainError":   failure("Error", "The request was rejected or failed. Applications should check `info.reason`."),
				"ConnectError": failure("ConnectError", "The call was rejected or failed."),
			},
		},
	})
	return text.Bytes(), err
}

// addPublic adds the two documents that need no credential.
func (d *document) addPublic() {
	d.tags = append(d.tags, object{"name": "Public", "description": "Documents that need no credential."})
	for _, public := range []struct{ path, name, contentType, doc string }{
		{"/openapi.json", "getDescription", "application/json", "This description."},
		{"/.well-known/jwks.json", "getTokenKeys", "application/jwk-set+json", "The public keys that verify the cluster's tokens, as a JSON Web Key Set."},
	} {
		d.addOperation(public.path, strings.ToLower(http.MethodGet), public.name, object{
			"tags": []string{"Public"}, "description": public.doc, "security": []object{},
			"responses": object{strconv.Itoa(http.StatusOK): object{"description": public.doc, "content": content(public.contentType, object{"type": "object"})}},
		})
	}
}

// addOperation adds an operation to a path. member is its method in lower case, or an extension.
func (d *document) addOperation(path, member, name string, operation object) {
	if d.paths[path] == nil {
		d.paths[path] = object{}
	}
	if d.names[strings.ToLower(name)] || d.paths[path][member] != nil {
		d.failf("%s: another operation has this name, or the same method and path", name)
	}
	operation["operationId"] = name
	d.names[strings.ToLower(name)], d.paths[path][member] = true, operation
}

func (d *document) addSchema(name string, schema object) {
	if d.schemas[name] != nil {
		d.failf("two schemas are named %s", name)
	}
	d.schemas[name] = schema
}

func (d *document) failf(format string, args ...any) {
	d.errs = append(d.errs, fmt.Errorf(format, args...))
}

func ref(kind, name string) object { return object{"$ref": "#/components/" + kind + "/" + name} }

func content(contentType string, schema object) object {
	return object{contentType: object{"schema": schema}}
}

func header(doc string) object { return object{"description": doc, "schema": object{"type": "string"}} }

// commonHeaders returns the headers of any response.
func commonHeaders() object {
	headers := object{}
	for _, name := range []string{intercept.RequestIDHeader, meter.ReadUnitsHeader, meter.WriteUnitsHeader} {
		headers[name] = ref("headers", name)
	}
	return headers
}

func failure(schema, doc string) object {
	headers := commonHeaders()
	headers["Retry-After"] = header("The number of seconds to wait before a retry, if a retry can succeed.")
	return object{"description": doc, "headers": headers, "content": content("application/json", ref("schemas", schema))}
}

// described prepends text to a schema's description.
func described(schema object, doc string) object {
	ofType, _ := schema["description"].(string)
	schema["description"] = strings.TrimSpace(doc + " " + ofType)
	return schema
}

// The schemas that both surfaces use. Numbers of 64 bits are strings, because a JSON number loses digits beyond 2^53.

func uint64Schema() object { return object{"type": "string", "pattern": "^[0-9]+$"} }
func int64Schema() object  { return object{"type": "string", "pattern": "^-?[0-9]+$"} }
func timeSchema() object   { return object{"type": "string", "format": "date-time"} }

// uint32Schema has the format int64, because the int32 of many languages cannot hold it.
func uint32Schema() object {
	return object{"type": "integer", "format": "int64", "minimum": 0, "maximum": uint32(1<<32 - 1)}
}

// base64Schema sets both contentEncoding, for OpenAPI 3.1, and format, which generators read.
func base64Schema() object {
	return object{"type": "string", "format": "byte", "contentEncoding": "base64"}
}

// binarySchema is that of a body of raw bytes.
func binarySchema() object { return object{"type": "string", "format": "binary"} }
