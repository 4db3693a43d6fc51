package document

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"golang.org/x/text/language"
	"golang.org/x/text/message"
)

// schemaURL identifies the schema in errors about references.
const schemaURL = "document:schema"

// A Schema is a compiled JSON Schema. It is not safe for concurrent use.
type Schema struct {
	compiled *jsonschema.Schema
	budget   *budget
}

// ParseSchema compiles a JSON Schema. It supports drafts 4 to 2020-12, and assumes 2020-12 if the schema names no draft. It
// rejects references to external schemas.
func ParseSchema(text []byte) (schema *Schema, err error) {
	text, err = plain(text)
	if err != nil {
		return nil, err
	}
	if err := checkJSON(text); err != nil {
		return nil, err
	}

	parsed, err := forSchemas(text)
	if err != nil {
		return nil, err
	}
	if parts := count(parsed); parts > schemaPartsMax {
		return nil, fmt.Errorf("has %d parts, but the limit is %d", parts, schemaPartsMax)
	}

	work := &budget{left: budgetMax}
	defer work.end(&err)
	compiler := jsonschema.NewCompiler()
	compiler.DefaultDraft(jsonschema.Draft2020)
	compiler.AssertFormat()
	compiler.UseLoader(nothingOutside{})
	compiler.UseRegexpEngine(work.pattern)
	compiler.RegisterVocabulary(&jsonschema.Vocabulary{URL: "document:budget", Compile: work.part})
	compiler.AssertVocabs()
	if err := compiler.AddResource(schemaURL, parsed); err != nil {
		return nil, fmt.Errorf("is no JSON Schema: %w", err)
	}

	compiled, err := compiler.Compile(schemaURL)
	if err != nil {
		return nil, errors.New("is not a valid JSON Schema: " + reasonOf(err))
	}
	return &Schema{compiled, work}, nil
}

// nothingOutside is a jsonschema.URLLoader that rejects every reference to an external schema.
type nothingOutside struct{}

// Load implements jsonschema.URLLoader.
func (nothingOutside) Load(url string) (any, error) {
	return nil, fmt.Errorf("it refers to %s, but external references are not allowed", url)
}

// Check validates a document's JSON form, as returned by Parse. The error gives the location and reason of the first failure.
func (s *Schema) Check(meaning []byte) (err error) {
	value, err := forSchemas(meaning)
	if err != nil {
		return err
	}
	// The schema library stores the path of each validation failure, so failures in a deeply nested document use more memory.
	// Such a document therefore gets a smaller budget.
	const shallow = 10
	s.budget.left = budgetMax * shallow / max(shallow, depthOf(meaning))
	defer s.budget.end(&err)
	if err := s.compiled.Validate(value); err != nil {
		return errors.New(reasonOf(err))
	}
	return nil
}

// forSchemas decodes JSON for the schema library, and rejects numbers that are too large for it.
func forSchemas(text []byte) (any, error) {
	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("is not JSON: %w", err)
	}
	if path, err := checkNumbers(value); err != nil {
		return nil, fmt.Errorf("at %s: %w", pathOr(path), err)
	}
	return value, nil
}

// reasonBytesMax limits an error message, which may quote the document and list all allowed values.
const reasonBytesMax = 500

// reasonOf describes the first problem and its location.
func reasonOf(err error) string {
	wrong, ok := errors.AsType[*jsonschema.ValidationError](err)
	if !ok {
		return err.Error()
	}
	for len(wrong.Causes) > 0 {
		wrong = wrong.Causes[0]
	}
	path := strings.Join(append([]string{""}, wrong.InstanceLocation...), "/")
	reason := fmt.Sprintf("at %s: %s", pathOr(path), strings.TrimSpace(wrong.ErrorKind.LocalizedString(message.NewPrinter(language.English))))
	if len(reason) > reasonBytesMax {
		return strings.ToValidUTF8(reason[:reasonBytesMax], "") + "…"
	}
	return reason
}
