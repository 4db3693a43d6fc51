package config

import (
	"bytes"
	"errors"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/config/document"
)

// The functions in this file run at the gateway, before a request enters the log (D3).

func fill(req *flotillav1.PublishConfigRequest, with procedure.Filling) (err error) {
	req.Author, req.CheckedSchema, req.Json, req.Warnings = with.Caller(), 0, nil, nil
	if len(req.GetContentType()) > typeBytesMax {
		return mvcc.Invalid("content_type", "must be at most %d bytes", typeBytesMax)
	}
	if req.ContentType, err = document.TypeOf(req.GetContentType()); err != nil {
		return mvcc.Invalid("content_type", "%v", err)
	}
	return nil
}

// askSchema returns the read request that fetches the document's stored schema. It returns nil if the publish request supplies
// its own schema.
func askSchema(req *flotillav1.PublishConfigRequest) proto.Message {
	if req.Schema != nil {
		return nil
	}
	return &flotillav1.GetConfigRequest{Name: req.GetName(), WithoutBody: true}
}

// preflightPublish converts the body to JSON, and validates it against the schema.
func preflightPublish(req *flotillav1.PublishConfigRequest, answer proto.Message) error {
	present, _ := answer.(*flotillav1.GetConfigResponse)
	req.CheckedSchema = present.GetSchemaSerial()
	meaning, err := document.Parse(req.GetContentType(), req.GetBody())
	if err == nil {
		err = document.CheckLeadingZeros(req.GetContentType(), req.GetBody())
	}
	if err != nil {
		return mvcc.Invalid("body", "%v", err)
	}
	schema := present.GetSchema()
	if req.Schema != nil {
		schema = req.GetSchema()
	}
	if err := checkAgainst(schema, meaning); err != nil {
		if req.Schema == nil {
			return &procedure.QuoteError{Quoting: err, Plain: mvcc.Invalid("body", "does not satisfy the document's schema: details require permission to read the document"), Access: readingOf(req)}
		}
		return err
	}
	if !bytes.Equal(meaning, req.GetBody()) {
		req.Json = meaning
	}
	req.Warnings = document.Warnings(req.GetContentType(), req.GetBody())
	return checkMeaning(req)
}

// checkAgainst validates the JSON form of a document against a JSON Schema. An empty schema accepts every document.
func checkAgainst(schema string, meaning []byte) error {
	if schema == "" {
		return nil
	}
	parsed, err := document.ParseSchema([]byte(schema))
	if err != nil {
		return mvcc.Invalid("schema", "%v", err)
	}
	if meaning == nil {
		return mvcc.Invalid("content_type", "must be JSON, YAML or TOML: the document has a schema")
	}
	if err := parsed.Check(meaning); err != nil {
		return mvcc.Invalid("body", "does not satisfy the document's schema %v", err)
	}
	return nil
}

func meaningOf(body, meaning []byte, contentType string) []byte {
	if meaning != nil || !document.HasMeaning(contentType) {
		return meaning
	}
	return body
}

func fillRollback(req *flotillav1.RollbackConfigRequest, with procedure.Filling) error {
	req.Author, req.CheckedSchema = with.Caller(), 0
	return nil
}

func askVersion(req *flotillav1.RollbackConfigRequest) proto.Message {
	return &flotillav1.GetConfigRequest{Name: req.GetName(), Version: req.GetVersion()}
}

// revealedVersion returns the extra permission that a rollback needs: if the document has a schema, the caller must be allowed to
// read the document. Otherwise, a caller that may only publish could learn the content of an old version, by setting schemas of
// its choice and observing which rollbacks fail validation.
func revealedVersion(req *flotillav1.RollbackConfigRequest, answer proto.Message) []procedure.Access {
	if present, _ := answer.(*flotillav1.GetConfigResponse); present.GetSchema() == "" {
		return nil
	}
	return readingOf(req)
}

func readingOf(req named) []procedure.Access {
	return []procedure.Access{procedure.On(reads, req.GetName())}
}

func preflightRollback(req *flotillav1.RollbackConfigRequest, answer proto.Message) error {
	present, _ := answer.(*flotillav1.GetConfigResponse)
	req.CheckedSchema = present.GetSchemaSerial()
	back := present.GetDocument()
	if back == nil { // the version was not found, so leave it to the state machine to report that
		return nil
	}
	if _, err := document.Parse(back.GetContentType(), back.GetBody()); errors.Is(err, document.ErrEmpty) {
		// This function rejects empty documents just as preflightPublish does, because a stored version can be empty.
		return mvcc.Invalid("version", "%v", err)
	}
	return checkAgainst(present.GetSchema(), meaningOf(back.GetBody(), back.GetJson(), back.GetContentType()))
}
