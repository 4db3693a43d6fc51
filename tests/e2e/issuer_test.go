package e2e

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestJWTIssuerCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		run := asTenant(t, dev, dev.Info.APIKey)
		get := func() map[string]any { return jsonObject(t, dev, "issuer get ci --data-dir "+dev.DataDir) }
		public, private, err := ed25519.GenerateKey(rand.Reader)
		require.NoError(t, err)
		jwks := filepath.Join(t.TempDir(), "jwks.json")
		require.NoError(t, os.WriteFile(jwks, succeeds(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: public, KeyID: "one"}}}))(t), 0o600))

		for _, mistake := range []string{
			"set ci", "set ci --url https://ci.example", "set ci --claim sub=a --allow read", "set ci --url https://ci.example --claim sub=a",
			"set ci --url https://ci.example --allow read", "set ci --url https://ci.example --claim sub --allow read",
			"set ci --url http://ci.example --claim sub=a --allow read", "set ci --jwks-file missing.json", "set ci --discover-keys --jwks-file " + jwks,
			"add-rule ci", "remove-rule ci first",
		} {
			run(usage, "issuer "+mistake)
		}
		for _, missing := range []string{"get ci", "delete ci", "add-rule ci --claim sub=a --allow read", "remove-rule ci 1"} {
			run(notFound, "issuer "+missing)
		}

		const create = "issuer set ci --url https://ci.example --claim sub=web-* --allow read,write:default:web/ --if-version 0 --jwks-file "
		require.Equal(t, "created the issuer ci\n", run(done, create+jwks))
		run(failed, create+jwks)
		token := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{
			"iss": "https://ci.example", "aud": "flotilla:dev", "sub": "web-1", "exp": time.Now().Add(time.Hour).Unix(),
		})
		token.Header["kid"] = "one"
		job := asTenant(t, dev, succeeds(token.SignedString(private))(t))
		job(done, "kv put web/a 1")
		job(denied, "kv put other 1")
		job(denied, "issuer list")

		wide := dev.Home.Run(t, "issuer", "add-rule", "missing", "--claim", "sub=*", "--allow", "read", "--data-dir", dev.DataDir)
		require.Contains(t, wide.Stderr, "matches any value")

		const add = "issuer add-rule ci --claim sub=api --claim ref=main --allow read"
		require.Equal(t, "added rule 2 to the issuer ci\n", run(done, add))
		require.Contains(t, run(done, add), "already has this rule")
		require.Regexp(t, `\n1 +sub=web-\* +read,write:default:web/\n2 +ref=main and sub=api +read\n$`, run(done, "issuer get ci"))

		before := get()
		saved := jsonObject(t, dev, fmt.Sprint("issuer set ci --audience flotilla:dev:ci --data-dir ", dev.DataDir, " --if-version ", before["version"]))
		require.Equal(t, get(), saved)
		require.Equal(t, "flotilla:dev:ci", saved["audience"])
		for _, kept := range []string{"issuer", "jwks", "rules"} {
			require.NotEmpty(t, saved[kept])
			require.Equal(t, before[kept], saved[kept])
		}
		run(failed, fmt.Sprint("issuer delete ci --if-version ", before["version"]))

		run(notFound, "issuer remove-rule ci 0")
		run(notFound, "issuer remove-rule ci 3")
		require.Contains(t, run(done, "issuer remove-rule ci 1"), "sub=web-*")
		require.Contains(t, run(usage, "issuer remove-rule ci 1"), "last rule")
		run(done, "issuer set ci --discover-keys --claim sub=only --allow watch")
		require.Regexp(t, `signing keys +discovery\n(?s:.*)ALLOWS\n1 +sub=only +watch\n$`, run(done, "issuer get ci"))

		require.Equal(t, "ci is deleted\n", run(done, "issuer delete ci"))
		require.Equal(t, "[]\n", run(done, "issuer list -o json"))
	})
}
