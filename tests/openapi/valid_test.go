package openapi

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/pb33f/libopenapi/datamodel"
	"github.com/pb33f/libopenapi/index"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/protocols/openapi"
)

// check parses an OpenAPI description with libopenapi, resolves its references, and validates it against the OpenAPI 3.1 schema.
func check(t *testing.T, text []byte) error {
	t.Helper()
	info, err := datamodel.ExtractSpecInfo(text)
	require.NoError(t, err)
	require.Equal(t, datamodel.OAS31, info.SpecFormat)

	config := index.CreateClosedAPIIndexConfig()
	config.SpecInfo, config.Logger = info, slog.New(slog.DiscardHandler)
	indexed := index.NewSpecIndexWithConfig(info.RootNode, config)

	specification, err := jsonschema.UnmarshalJSON(strings.NewReader(datamodel.OpenAPI31SchemaData))
	require.NoError(t, err)
	compiler := jsonschema.NewCompiler()
	require.NoError(t, compiler.AddResource("urn:openapi", specification))
	schema, err := compiler.Compile("urn:openapi")
	require.NoError(t, err)
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	require.NoError(t, err)

	return errors.Join(errors.Join(indexed.GetReferenceIndexErrors()...), errors.Join(indexed.GetOperationParametersIndexErrors()...), schema.Validate(document))
}

func TestOpenAPIDescriptionIsValid(t *testing.T) {
	t.Parallel()
	text, err := openapi.Description()
	require.NoError(t, err)
	require.NoError(t, check(t, text))

	// The check must reject an invalid description.
	for right, wrong := range map[string]string{`"in": "query"`: `"in": "body"`, `/schemas/PutRequest"`: `/schemas/Missing"`} {
		require.Error(t, check(t, bytes.Replace(text, []byte(right), []byte(wrong), 1)), wrong)
	}
}
