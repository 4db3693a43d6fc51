package rest

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// queryBytesShown limits the query bytes quoted in an error.
const queryBytesShown = 64

// QueryOf parses a request's parameters. Only lists, whose names end in [], may have differing values. A
// malformed parameter is a *mvcc.InvalidError. The standard library would drop it, which could widen a
// request to all keys.
func QueryOf(r *http.Request) (url.Values, error) {
	query := make(url.Values)
	for part := range strings.SplitSeq(r.URL.RawQuery, "&") {
		if part == "" {
			continue
		}
		rawName, rawValue, _ := strings.Cut(part, "=")
		name, err := url.QueryUnescape(rawName)
		value, valueErr := url.QueryUnescape(rawValue)
		switch {
		case err != nil || valueErr != nil:
			return nil, badQuery(rawName, "has an invalid percent escape: write a literal % as %25")
		case strings.Contains(part, ";"):
			return nil, badQuery(rawName, "has a semicolon: write it as %3B, and put & between parameters")
		case query.Has(name) && !strings.HasSuffix(name, "[]") && query.Get(name) != value:
			return nil, badQuery(rawName, "is given twice, with different values")
		}
		query.Add(name, value)
	}
	return query, nil
}

func badQuery(name, wrong string) error {
	if len(name) > queryBytesShown {
		name = name[:queryBytesShown] + "..."
	}
	return &mvcc.InvalidError{Field: "query", Message: fmt.Sprintf("the parameter %q %s", name, wrong)}
}

// params holds a request's parameters. A handler reads them all and then checks err, the first error.
type params struct {
	url.Values
	err error
}

// onlyParams parses parameters and rejects unknown names. A typo would otherwise silently select all keys,
// or the newest revision.
func onlyParams(r *http.Request, known []Param) *params {
	query, err := QueryOf(r)
	p := &params{query, err}
	for name := range query {
		if !slices.ContainsFunc(known, func(k Param) bool { return k.Name == name }) {
			var names []string
			for _, k := range known {
				names = append(names, k.Name)
			}
			p.refuse(badQuery(name, "is unknown; supported parameters: "+cmp.Or(strings.Join(names, ", "), "none")))
		}
	}
	return p
}

func (p *params) refuse(err error) { p.err = cmp.Or(p.err, err) }

// uint is a parameter that is a number; 0 if it is left out, or empty.
func (p *params) uint(name string) uint64 {
	n, err := strconv.ParseUint(cmp.Or(p.Get(name), "0"), 10, 64)
	if err != nil {
		p.refuse(&mvcc.InvalidError{Field: name, Message: "must be a non-negative integer"})
	}
	return n
}

// bool is a parameter that is true or false; false if it is left out, or empty.
func (p *params) bool(name string) bool {
	b, err := strconv.ParseBool(cmp.Or(p.Get(name), "false"))
	if err != nil {
		p.refuse(&mvcc.InvalidError{Field: name, Message: "must be true or false"})
	}
	return b
}
