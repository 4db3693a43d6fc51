package auth

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// issuerSkew is the largest tolerated difference between a token issuer's clock and this node's clock.
	issuerSkew = 60 * time.Second
	// issuerTimeMax is the latest time that a token may name, in seconds since 1970: the
	// end of the year 9999.
	issuerTimeMax = 253_402_300_799
	// issuerKeysMax is the maximum number of public keys that one token issuer may have.
	issuerKeysMax = 64
	// rsaBitsMin and rsaBitsMax limit RSA key sizes. Verification time is quadratic in the size, so an issuer with huge keys
	// could waste this node's CPU.
	rsaBitsMin = 2048
	rsaBitsMax = 8192
	// AudiencePrefix and a tenant's name form the audience that tokens from the tenant's issuers must have. This ensures
	// that a token is never valid for another tenant.
	AudiencePrefix = "flotilla:"
)

// ed25519Name is the RFC 9864 name for EdDSA.
const ed25519Name = "Ed25519"

func init() { //nolint:gochecknoinits // the JWT library keeps its algorithms in a global registry
	jwt.RegisterSigningMethod(ed25519Name, func() jwt.SigningMethod { return jwt.SigningMethodEdDSA })
}

// IssuerToken holds the unverified claims of a token from a tenant's issuer.
type IssuerToken struct {
	// Tenant is the tenant that the token's audience names.
	Tenant tenancy.TenantID
	// Issuer is the claim "iss".
	Issuer string
	// KeyID is the header "kid"; empty if there is none.
	KeyID string
}

// PeekIssuerToken reads a token's audience and issuer without verifying the token, so that the caller can find the keys to verify
// it with. The result must not be trusted. The only possible error is ErrBadToken.
func PeekIssuerToken(text string) (IssuerToken, error) {
	if len(text) > tokenBytesMax {
		return IssuerToken{}, ErrBadToken
	}
	var claims jwt.RegisteredClaims
	token, _, err := jwt.NewParser().ParseUnverified(text, &claims)
	if err != nil {
		return IssuerToken{}, ErrBadToken
	}

	peeked := IssuerToken{Issuer: claims.Issuer}
	peeked.KeyID, _ = token.Header["kid"].(string)
	for _, audience := range claims.Audience {
		rest, ok := strings.CutPrefix(audience, AudiencePrefix)
		tenant, _, _ := strings.Cut(rest, ":")
		if !ok || tenancy.ValidateName("tenant", tenant) != nil {
			continue
		}
		if peeked.Tenant != "" && peeked.Tenant != tenancy.TenantID(tenant) {
			return IssuerToken{}, ErrBadToken // the audiences name two different tenants
		}
		peeked.Tenant = tenancy.TenantID(tenant)
	}

	if peeked.Tenant == "" || peeked.Issuer == "" {
		return IssuerToken{}, ErrBadToken
	}
	return peeked, nil
}

// IssuerKeys are the public keys of an issuer.
type IssuerKeys struct{ set jose.JSONWebKeySet }

// ParseIssuerKeys parses a JSON Web Key Set. It skips unknown key types and non-signing keys.
func ParseIssuerKeys(text []byte) (*IssuerKeys, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return nil, fmt.Errorf("read a JSON Web Key Set: %w", err)
	}

	if len(set.Keys) > issuerKeysMax {
		return nil, fmt.Errorf("read a JSON Web Key Set: it has %d keys, but the limit is %d", len(set.Keys), issuerKeysMax)
	}
	keys := &IssuerKeys{}
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		if json.Unmarshal(raw, &key) == nil && (key.Use == "" || key.Use == "sig") && len(algorithmsOf(key.Key)) > 0 {
			if key.Algorithm == ed25519Name {
				key.Algorithm = jwt.SigningMethodEdDSA.Alg()
			}
			keys.set.Keys = append(keys.set.Keys, key)
		}
	}

	if len(keys.set.Keys) == 0 {
		return nil, errors.New("read a JSON Web Key Set: it has no public signing key of type RSA (2048 to 8192 bits), ECDSA or Ed25519")
	}
	return keys, nil
}

// Has reports whether the set has a key with the given ID. An empty ID matches if the set has exactly one key.
func (k *IssuerKeys) Has(id string) bool { return k.find(id) != nil }

func (k *IssuerKeys) find(id string) *jose.JSONWebKey {
	if id == "" {
		if len(k.set.Keys) == 1 {
			return &k.set.Keys[0]
		}
		return nil
	}
	i := slices.IndexFunc(k.set.Keys, func(key jose.JSONWebKey) bool { return key.KeyID == id })
	if i < 0 {
		return nil
	}
	return &k.set.Keys[i]
}

// keyFor returns the key that a token names, if it may be used with the token's algorithm.
func (k *IssuerKeys) keyFor(token *jwt.Token) (any, error) {
	id, _ := token.Header["kid"].(string)
	key := k.find(id)
	if isCritical(token) || key == nil || !slices.Contains(algorithmsOf(key.Key), token.Method.Alg()) || key.Algorithm != "" && key.Algorithm != token.Method.Alg() {
		return nil, ErrBadToken
	}
	return key.Key, nil
}

// VerifyIssuerSignature checks only a token's signature, and returns its payload. To get the issuer's keys, it calls the given
// function with the key ID from the token's header.
func VerifyIssuerSignature(text string, find func(id string) (*IssuerKeys, error)) ([]byte, error) {
	parser := jwt.NewParser(jwt.WithoutClaimsValidation())
	_, err := parser.Parse(text, func(token *jwt.Token) (any, error) {
		id, _ := token.Header["kid"].(string)
		keys, err := find(id)
		if err != nil {
			return nil, err
		}
		return keys.keyFor(token)
	})
	if err != nil {
		return nil, err
	}
	return parser.DecodeSegment(strings.Split(text, ".")[1])
}

// IssuerAlgorithms lists the signature algorithms that issuers may use.
func IssuerAlgorithms() []string {
	return []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", ed25519Name}
}

// algorithmsOf returns the algorithms that a token may use with a public key. It returns none for a key of an unknown type or
// unsupported size, or for a private key.
func algorithmsOf(key any) []string {
	switch k := key.(type) {
	case *rsa.PublicKey:
		if bits := k.N.BitLen(); bits >= rsaBitsMin && bits <= rsaBitsMax {
			return []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512"}
		}
	case *ecdsa.PublicKey:
		switch k.Curve.Params().BitSize {
		case 256:
			return []string{"ES256"}
		case 384:
			return []string{"ES384"}
		case 521:
			return []string{"ES512"}
		}
	case ed25519.PublicKey:
		return []string{"EdDSA"}
	}
	return nil
}

// VerifyIssuerToken checks a token's signature, algorithm, audience and validity period (with 60 s of
// leeway) against a tenant's issuer. It returns the permissions and expiry. The error wraps ErrBadToken, or
// is tenancy.ErrPermissionDenied if no rule matches the claims.
func VerifyIssuerToken(text string, issuer *flotillav1.Issuer, keys *IssuerKeys, now time.Time) (tenancy.Permissions, time.Time, error) {
	if len(text) > tokenBytesMax {
		return nil, time.Time{}, ErrBadToken
	}
	claims := jwt.MapClaims{}
	_, err := jwt.ParseWithClaims(text, claims, keys.keyFor,
		jwt.WithIssuer(issuer.GetIssuer()), jwt.WithAudience(issuer.GetAudience()), jwt.WithExpirationRequired(), jwt.WithIssuedAt(),
		jwt.WithLeeway(issuerSkew), jwt.WithTimeFunc(func() time.Time { return now }),
	)
	if err != nil || !timesFit(claims) {
		return nil, time.Time{}, ErrBadToken
	}

	expire, err := claims.GetExpirationTime()
	if err != nil {
		return nil, time.Time{}, ErrBadToken
	}
	var permissions tenancy.Permissions
	for _, rule := range issuer.GetRules() {
		if !matchClaims(rule.GetClaims(), claims) {
			continue
		}
		allowed, err := tenancy.ParsePermissions(rule.GetPermissions())
		if err != nil {
			return nil, time.Time{}, err
		}
		permissions = append(permissions, allowed...)
	}

	if len(permissions) == 0 {
		return nil, time.Time{}, tenancy.ErrPermissionDenied
	}
	return permissions, expire.Add(issuerSkew), nil
}

// timesFit reports whether a token's timestamps are within about ten thousand years of 1970. Larger values could overflow. The
// check also rejects an expiry that was mistakenly given in milliseconds, with which the token would never expire.
func timesFit(claims jwt.MapClaims) bool {
	for _, name := range []string{"exp", "nbf", "iat"} {
		if seconds, ok := claims[name].(float64); ok && math.Abs(seconds) > issuerTimeMax {
			return false
		}
	}
	return true
}

// matchClaims reports whether a token has all the claims that a rule names.
func matchClaims(wanted map[string]string, claims jwt.MapClaims) bool {
	for name, pattern := range wanted {
		switch value := claims[name].(type) {
		case string:
			if !MatchClaim(pattern, value) {
				return false
			}
		case []any:
			if !slices.ContainsFunc(value, func(one any) bool { text, ok := one.(string); return ok && MatchClaim(pattern, text) }) {
				return false
			}
		default:
			return false
		}
	}
	return true
}

// MatchClaim reports whether text equals the pattern. If the pattern ends in *, text only has to start with the rest of it.
func MatchClaim(pattern, text string) bool {
	if prefix, open := strings.CutSuffix(pattern, "*"); open {
		return strings.HasPrefix(text, prefix)
	}
	return pattern == text
}

const (
	issuerURLBytesMax  = 512
	issuerJWKSBytesMax = 64 << 10
	issuerBytesMax     = 128 << 10
	issuerRulesMax     = 16
	issuerClaimsMax    = 16
	issuerClaimBytes   = 512
)

// InvalidIssuerError describes an invalid issuer.
type InvalidIssuerError struct {
	// Field is the field that is wrong.
	Field string
	// Message states the rule.
	Message string
}

func (e *InvalidIssuerError) Error() string { return e.Field + " " + e.Message }

// ClientError returns the client-facing error.
func (e *InvalidIssuerError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_INVALID_FIELD, Code: codes.InvalidArgument, Metadata: refusal.Metadata{"field": e.Field},
	}
}

// CheckIssuer validates a tenant's token issuer. If the issuer has no audience, CheckIssuer sets the tenant's default audience.
// It returns an *InvalidIssuerError or a tenancy error.
func CheckIssuer(tenant tenancy.TenantID, issuer *flotillav1.Issuer) error {
	if err := tenancy.ValidateName("issuer", issuer.GetName()); err != nil {
		return err
	}
	at, err := url.Parse(issuer.GetIssuer())
	if err != nil || at.Scheme != "https" || at.Host == "" || at.User != nil || at.RawQuery != "" || at.Fragment != "" || len(issuer.GetIssuer()) > issuerURLBytesMax {
		return &InvalidIssuerError{"issuer", "must be an https URL of at most 512 bytes, without user, query or fragment"}
	}

	own := AudiencePrefix + string(tenant)
	if issuer.GetAudience() == "" {
		issuer.Audience = own
	}
	if issuer.GetAudience() != own && !strings.HasPrefix(issuer.GetAudience(), own+":") || len(issuer.GetAudience()) > issuerURLBytesMax {
		return &InvalidIssuerError{"audience", fmt.Sprintf("must be %q, optionally followed by a colon and a suffix", own)}
	}

	if len(issuer.GetJwks()) > issuerJWKSBytesMax {
		return &InvalidIssuerError{"jwks", "must be at most 64 KiB"}
	}
	if proto.Size(issuer) > issuerBytesMax {
		return &InvalidIssuerError{"issuer", "must be at most 128 KiB, including its keys and rules"}
	}

	if issuer.GetJwks() != "" {
		if _, err := ParseIssuerKeys([]byte(issuer.GetJwks())); err != nil {
			return &InvalidIssuerError{"jwks", "is not valid: " + err.Error()}
		}
	}

	if n := len(issuer.GetRules()); n == 0 || n > issuerRulesMax {
		return &InvalidIssuerError{"rules", "must contain 1 to 16 rules"}
	}
	for _, rule := range issuer.GetRules() {
		if err := checkRule(rule); err != nil {
			return err
		}
	}
	return nil
}

// CheckClaims validates the claims that a rule requires. field is the name of the request field that holds the rules, and is
// reported in the *InvalidIssuerError.
func CheckClaims(field string, claims map[string]string) error {
	if n := len(claims); n == 0 || n > issuerClaimsMax {
		return &InvalidIssuerError{field, "must each have 1 to 16 claims: a rule without claims would accept every user of the issuer"}
	}
	for name, pattern := range claims {
		if name == "" || pattern == "" || len(name)+len(pattern) > issuerClaimBytes {
			return &InvalidIssuerError{field, "must have claims with a name and a value, of at most 512 bytes together"}
		}
	}
	return nil
}

func checkRule(rule *flotillav1.IssuerRule) error {
	if err := CheckClaims("rules", rule.GetClaims()); err != nil {
		return err
	}
	if len(rule.GetPermissions()) == 0 {
		return &InvalidIssuerError{"rules", "must each have at least one permission"}
	}
	_, err := tenancy.ParseNewPermissions(rule.GetPermissions())
	return err
}
