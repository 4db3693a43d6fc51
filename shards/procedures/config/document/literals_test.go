package document_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/procedures/config/document"
)

func TestNumbersThatDifferBetweenYAMLVersionsProduceWarnings(t *testing.T) {
	t.Parallel()
	for want, values := range map[string]string{
		"octal in YAML 1.1":    "01234 0644 -010 0010",
		"a number in YAML 1.1": "1_000 0b11 22:22 1:30.5 -0x1F 1_0.5",
		"a string in YAML 1.1": "0o17 1e3 1.5e3 08 01289",
	} {
		for value := range strings.FieldsSeq(values) {
			warnings := document.Warnings(document.YAML, []byte("a: 1\nb:\n- "+value))
			require.Len(t, warnings, 1, value)
			require.Contains(t, warnings[0], "line 3: "+value+" is "+want)
		}
	}
	for value := range strings.FieldsSeq(`0 007 -5 +49 1.10 .5 1. 1.5e+3 0x1F "01234" '1e3' 1.2.3 2026-12-20 8080:80 . - {010:}`) {
		require.Empty(t, document.Warnings(document.YAML, []byte("a: ["+value+"]")), value)
	}
	require.Empty(t, document.Warnings(document.JSON, []byte(`{"a": 1e3}`)))
	many := document.Warnings(document.YAML, []byte(strings.Repeat("- 010\n", 100)))
	require.Len(t, many, 11)
	require.Contains(t, many[10], "90 more")
}
