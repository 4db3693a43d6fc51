//go:build model

package openapi

import (
	"testing"

	"github.com/pb33f/libopenapi"
	"github.com/pb33f/libopenapi-validator/schema_validation"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/protocols/openapi"
)

func TestLibopenapiCanLoadTheOpenAPIDescription(t *testing.T) {
	t.Parallel()
	text, err := openapi.Description()
	require.NoError(t, err)
	document, err := libopenapi.NewDocument(text)
	require.NoError(t, err)
	_, err = document.BuildV3Model()
	require.NoError(t, err)
	_, faults := schema_validation.ValidateOpenAPIDocument(document)
	require.Empty(t, faults)
}
