package rest

import "net/http"

func configEndpoints() []Endpoint {
	var (
		document   = []Param{{Name: "document", Doc: "The configuration document. Slashes in its name are sent as %2F."}}
		comment    = Param{Name: "comment", Doc: "A description of the change for the version history."}
		tag        = Param{Name: "ETag", Required: true, Doc: "The version number, in quotes."}
		published  = []Answer{{Status: http.StatusOK, Doc: "The version is published.", Headers: []Param{tag}, JSON: publishedConfig{}}}
		conditions = []Param{
			{Name: "If-Match", Doc: "One ETag. The request fails with 412 if a later version exists whose rollout was not aborted."},
			{Name: "If-None-Match", Doc: "With *, the request fails with 412 if the document exists."},
			idempotencyKey(),
		}
	)
	return []Endpoint{
		{Path: "configs", Operations: []Operation{{
			Name: "showConfigs", Method: http.MethodGet, serve: (*Handler).listConfigs, Doc: "Lists configuration documents.", Query: pageParams("1,000"),
			Answers: []Answer{{Status: http.StatusOK, Doc: "A page of documents.", JSON: configList{}}},
		}}},
		{Path: "configs/{document}", Params: document, Operations: []Operation{
			{
				Name: "showConfig", Method: http.MethodGet, serve: (*Handler).getConfig, waits: true, Doc: "Reads the version of a document that is served to the caller.",
				Query: []Param{
					{Name: "subject", Doc: "The caller's identity for percentage rollouts, such as a user or host."},
					{Name: "labels", Doc: "The caller's labels for rollouts, such as zone=a,tier=canary."},
					{Name: "wait", Kind: Span, Doc: "How long to wait while If-None-Match matches, up to 1m. The wait ends after 50s at the latest."},
					{Name: "version", Kind: Count, Doc: "Reads this version instead. Cannot be combined with subject, labels or wait."},
					{Name: "format", Values: []string{"json"}, Doc: "Converts a YAML or TOML document to JSON."},
				},
				Headers: []Param{{Name: "If-None-Match", Doc: "ETags, or *. The response is 304 if one of them matches."}},
				Answers: []Answer{
					{Status: http.StatusOK, Doc: "The document.", ContentType: bytesType, Headers: []Param{tag, {Name: contentTypeHeader, Required: true, Doc: "The media type of the body."}}},
					{Status: http.StatusNotModified, Doc: "The caller has this version.", Headers: []Param{tag}},
				},
			},
			{
				Name: "putConfig", Method: http.MethodPut, serve: (*Handler).putConfig, Doc: "Publishes a version to all clients. The response is 409 during a rollout.",
				Query:   []Param{{Name: "content_type", Doc: "json, yaml, toml, text or a media type. The default is a specific Content-Type, or else json."}, comment, fenceParam()},
				Headers: conditions, Body: "The whole document.", Answers: published,
			},
			{
				Name: "removeConfig", Method: http.MethodDelete, serve: (*Handler).deleteConfig, Doc: "Deletes a document and all its versions.",
				Query: []Param{fenceParam()}, Headers: []Param{idempotencyKey()},
				Answers: []Answer{{Status: http.StatusOK, Doc: "The document was deleted or did not exist.", JSON: removal{}}},
			},
		}},
		{Path: "configs/{document}/versions", Params: document, Operations: []Operation{{
			Name: "showConfigVersions", Method: http.MethodGet, serve: (*Handler).listConfigVersions, Doc: "Lists a document's versions.",
			Query: []Param{
				{Name: "before", Kind: Count, Doc: "The last version of the previous page."},
				{Name: "limit", Kind: Count, Doc: "The page size. The default is 100, and the maximum is 1,000."},
			},
			Answers: []Answer{{Status: http.StatusOK, Doc: "A page of versions.", JSON: configHistory{}}},
		}}},
		{Path: "configs/{document}/rollback", Params: document, Operations: []Operation{{
			Name: "revertConfig", Method: http.MethodPost, serve: (*Handler).rollbackConfig, Doc: "Republishes an earlier version as a new version.",
			Query:   []Param{{Name: "version", Kind: Count, Required: true, Doc: "The version to roll back to."}, comment, fenceParam()},
			Headers: conditions, Answers: published,
		}}},
	}
}
