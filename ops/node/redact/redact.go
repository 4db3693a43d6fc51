// Package redact removes secrets from text that operators share, such as debug bundles. It is the second line
// of defense. The first is not to collect the environment, command lines or file contents.
package redact

import (
	"regexp"
	"strings"
)

// Mark stands where something was taken out.
const Mark = "REDACTED"

var (
	// credentials are API keys, those of operators, tokens, webhook secrets, keys of age, ids of AWS keys, and private keys in PEM.
	credentials = regexp.MustCompile(`fl[kos]_[\w.-]{20,}|eyJ[\w-]+\.[\w-]+\.[\w-]*|whsec_[\w+/=]{20,}|AGE-SECRET-KEY-[\w-]+|\b(?:AKIA|ASIA)[A-Z0-9]{16}\b|` +
		`(?s:-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|$))`)
	userOfURL  = regexp.MustCompile(`(://)[^\s/"]+@`)
	queryOfURL = regexp.MustCompile(`(://[^\s"?]*\?)(?:[^\s"\\]|\\u[0-9a-f]{4})+`)
	quoted     = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	secretName = regexp.MustCompile(`(?i)secret|token|password|key|credential|connection_string|headers`)
)

// Text is a text without credentials, and without the users and queries of URLs. JSON stays JSON.
func Text(text string) string {
	text = credentials.ReplaceAllString(text, Mark)
	return queryOfURL.ReplaceAllString(userOfURL.ReplaceAllString(text, "${1}"+Mark+"@"), "${1}"+Mark)
}

// Quoted is a text without what it has in quotes, which is how errors name the keys of tenants. URLs stay, and what gRPC says of a connection.
func Quoted(text string) string {
	return quoted.ReplaceAllStringFunc(text, func(part string) string {
		if strings.HasPrefix(part, `"http://`) || strings.HasPrefix(part, `"https://`) || strings.HasPrefix(part, `"transport: `) {
			return part
		}
		return Mark
	})
}

// Variables is a text without the values of those variables, given as NAME=value, whose names sound like those of secrets.
func Variables(text string, environment []string) string {
	const shortest = 8 // what is shorter would be found everywhere
	for _, variable := range environment {
		name, value, _ := strings.Cut(variable, "=")
		if len(value) >= shortest && secretName.MatchString(name) && !strings.HasSuffix(name, "_FILE") {
			text = strings.ReplaceAll(text, value, Mark)
		}
	}
	return text
}
