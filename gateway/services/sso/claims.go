package sso

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	// claimsBytesMax limits the claims that a session stores, and claimNamesBytesMax its user_info_claims.
	claimsBytesMax     = 8 << 10
	claimNamesBytesMax = 4 << 10
	// claimBytesMax is the longest claim name or value that is considered.
	claimBytesMax = 512
	// nameBytesMax keeps an actor within the 256 bytes that audit log filters accept.
	nameBytesMax = 160
	emailClaim   = "email"
	// subjectPrefix marks a name that is a subject, so that a subject cannot pose as an email address.
	subjectPrefix = "sub:"
)

// claims holds a person's claims as lists of text. Nested names are joined with dots.
type claims map[string]*internalv1.SSOClaim

// A source is the JSON object of an ID token or a UserInfo response.
type source map[string]any

// readSource drops an unverified email address, which a person may have chosen freely.
func readSource(decode func(any) error) (s source) {
	if decode(&s) != nil {
		return nil
	}
	if verified := s["email_verified"]; verified != true && verified != "true" {
		delete(s, emailClaim)
	}
	for _, name := range []string{"iss", "aud", "azp", "exp", "iat", "nbf", "nonce", "at_hash", "c_hash", "jti", "sid", "_claim_sources"} {
		delete(s, name) // these describe the token, not the person
	}
	return s
}

// sharedNames returns the names of the claims that both sources have.
func sharedNames(a, b source) (names []string, err error) {
	for name := range a {
		if _, ok := b[name]; ok {
			names = append(names, name)
		}
	}
	if proto.Size(&internalv1.SSOSessionRecord{UserInfoClaims: names}) > claimNamesBytesMax {
		return nil, errors.New("the provider sends too many claims: their names are larger than 4 KiB")
	}
	return names, nil
}

// parseClaims merges and flattens sources. A later source's claim replaces an earlier one, even with an empty list.
func parseClaims(sources ...source) claims {
	object, c := source{}, claims{}
	for _, s := range sources {
		maps.Copy(object, s)
	}
	for name, value := range object {
		c.add(name, value)
	}
	return c
}

// refreshedClaims is parseClaims for a refresh of a session.
func refreshedClaims(session *internalv1.SSOSessionRecord, inToken, inUserInfo source) claims {
	// A refreshed ID token may repeat the original claims, while UserInfo omits a claim whose last value was removed.
	for _, name := range session.GetUserInfoClaims() {
		if inUserInfo != nil && !describesSignIn(name) {
			delete(inToken, name)
		}
	}
	c := parseClaims(inToken, inUserInfo)
	for name, values := range session.GetClaims() {
		if top, _, _ := strings.Cut(name, "."); describesSignIn(top) && inToken[top] == nil && inUserInfo[top] == nil {
			c[name] = values
		}
	}
	return c
}

// describesSignIn reports whether a claim says how the person authenticated. That cannot change during a session, so
// providers may omit it from a refresh. Any other missing claim may have been taken away.
func describesSignIn(name string) bool { return name == "amr" || name == "acr" }

func (c claims) add(name string, value any) {
	if len(name) > claimBytesMax {
		return
	}
	switch v := value.(type) {
	case map[string]any:
		for key, inner := range v {
			c.add(name+"."+key, inner)
		}
	case []any:
		for _, inner := range v {
			c.add(name, inner)
		}
	case bool:
		c.add(name, strconv.FormatBool(v))
	case string:
		if len(v) <= claimBytesMax {
			c[name] = &internalv1.SSOClaim{Values: append(c[name].GetValues(), v)}
		}
	}
}

func (c claims) match(name, pattern string) bool { return c.index(name, pattern) >= 0 }

func (c claims) index(name, pattern string) int {
	return slices.IndexFunc(c[name].GetValues(), func(value string) bool { return auth.MatchClaim(pattern, value) })
}

// bounded returns all claims if they fit in a session, so that edited roles apply at once. For a person with very
// many groups, it keeps only the values that the current settings use.
func (c claims) bounded(p *flotillav1.SSOProvider) (claims, error) {
	if c.size() <= claimsBytesMax {
		return c, nil
	}
	used := claims{}
	keep := func(name, pattern string) {
		if i := c.index(name, pattern); i >= 0 && !used.match(name, pattern) {
			used.add(name, c[name].GetValues()[i])
		} else if c[name] != nil && used[name] == nil {
			used[name] = &internalv1.SSOClaim{} // for explainNoRole
		}
	}
	keep(p.GetNameClaim(), "*")
	for _, role := range p.GetRoles() {
		for name, pattern := range role.GetClaims() {
			keep(name, pattern)
		}
	}
	if used.size() > claimsBytesMax {
		return nil, errors.New("the claims that the roles use are larger than 8 KiB")
	}
	return used, nil
}

func (c claims) size() int { return proto.Size(&internalv1.SSOSessionRecord{Claims: c}) }

// name returns the person's name for the audit log.
func (who identity) name(p *flotillav1.SSOProvider) string {
	if values := who.claims[p.GetNameClaim()].GetValues(); len(values) == 1 && plain(values[0]) && !strings.HasPrefix(values[0], subjectPrefix) {
		return values[0]
	}
	if plain(who.subject) {
		return subjectPrefix + who.subject
	}
	return subjectPrefix + auth.SessionID([]byte(who.subject))
}

// plain reports whether a name is safe to show in logs and terminals.
func plain(name string) bool {
	return name != "" && len(name) <= nameBytesMax && !strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) })
}
