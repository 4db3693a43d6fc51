package rest

import (
	"net/http"
	"strconv"
	"unicode/utf8"

	"github.com/flotillakv/flotilla/gateway/services/scrape"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// serveMetrics returns the metrics of the caller's tenant.
func (h *Handler) serveMetrics(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	for _, name := range []string{"namespace", "queue", "prefix"} {
		// An empty value, as from a variable that is not set, would have an autoscaler follow some other queue.
		if value := query.Get(name); query.Has(name) && (value == "" || !utf8.ValidString(value)) {
			query.refuse(&mvcc.InvalidError{Field: name, Message: "must be non-empty UTF-8"})
		}
	}
	if query.Has("queue") && query.Has("prefix") {
		query.refuse(&mvcc.InvalidError{Field: "prefix", Message: "cannot be combined with queue: give one of them"})
	}
	if query.err != nil {
		return query.err
	}
	text, err := h.scraper.Scrape(r.Context(), scrape.Selection{Namespace: query.Get("namespace"), Queue: query.Get("queue"), Prefix: query.Get("prefix")})
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", scrape.ContentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	_, _ = w.Write(text) // a caller that went away is not our error
	return nil
}
