package flotilla_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Printing a Config or Client with any format verb, or logging it, never reveals secrets.
func TestSecretsAreNotShown(t *testing.T) {
	t.Parallel()
	const secret, password = "s3cr3ts3cr3t", "p4ssw0rd"
	cfg := flotilla.Config{
		URL: "http://user:" + password + "@127.0.0.1:1", URLs: []string{"http://user:" + password + "@127.0.0.1:2"},
		APIKey: "flk_abcdefgh_" + secret,
	}
	client, err := flotilla.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	type program struct {
		Name     string
		Flotilla flotilla.Config
	}
	for name, value := range map[string]any{
		"config": cfg, "pointer": &cfg, "within": program{"billing", cfg}, "list": []flotilla.Config{cfg},
		"client": client, "namespace": client.Namespace("default"), "keys": client.Namespace("default").KV, "leases": client.Namespace("default").Leases,
	} {
		var shown bytes.Buffer
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d"} {
			fmt.Fprintf(&shown, verb+"\n", value)
		}
		slog.New(slog.NewTextHandler(&shown, nil)).Info("starts", "with", value)
		slog.New(slog.NewJSONHandler(&shown, nil)).Info("starts", "with", value)
		text, err := json.Marshal(value)
		require.NoError(t, err)
		shown.Write(text)
		for _, hidden := range []string{secret, password, fmt.Sprintf("%x", secret)} {
			require.NotContains(t, shown.String(), hidden, name)
		}
	}
	require.Contains(t, fmt.Sprintf("%+v", cfg), "APIKey:flk_abcdefgh_[redacted]")
	require.Equal(t, secret, cfg.APIKey[len(cfg.APIKey)-len(secret):], "the caller's Config is not modified")

	for _, wrong := range []flotilla.Config{
		{URL: cfg.APIKey, APIKey: cfg.APIKey}, // the API key in the wrong field
		{URL: "ftp://user:" + password + "@host", APIKey: cfg.APIKey},
		{URL: "http://127.0.0.1:1", APIKey: cfg.APIKey + "\n" + cfg.APIKey},
		{URL: "http://127.0.0.1:1", APIKey: cfg.APIKey, Timeout: -1},
	} {
		_, err := flotilla.New(wrong)
		require.Error(t, err)
		require.NotContains(t, err.Error(), secret)
		require.NotContains(t, err.Error(), password)
	}
}
