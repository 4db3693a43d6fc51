package rest

import "net/http"

func scheduleEndpoints() []Endpoint {
	var (
		schedule = []Param{{Name: "schedule", Doc: "The schedule. Slashes in its name are sent as %2F."}}
		fence    = []Param{fenceParam()}
		once     = []Param{idempotencyKey()}
		done     = []Answer{{Status: http.StatusNoContent, Doc: "The request succeeded."}}
	)
	return []Endpoint{
		{Path: "schedules", Operations: []Operation{{
			Name: "showSchedules", Method: http.MethodGet, serve: (*Handler).listSchedules, Doc: "Lists schedules.", Query: pageParams("100"),
			Answers: []Answer{{Status: http.StatusOK, Doc: "A page of schedules.", JSON: scheduleList{}}},
		}}},
		{Path: "schedules/{schedule}", Params: schedule, Operations: []Operation{
			{
				Name: "showSchedule", Method: http.MethodGet, serve: (*Handler).getSchedule, Doc: "Returns a schedule and its upcoming runs.",
				Query:   []Param{{Name: "next", Kind: Count, Doc: "The number of upcoming runs. The default is 5, and the maximum is 100."}},
				Answers: []Answer{{Status: http.StatusOK, Doc: "The schedule.", JSON: scheduleInfo{}}},
			},
			{
				Name: "saveSchedule", Method: http.MethodPut, serve: (*Handler).putSchedule, Doc: "Creates or replaces a schedule. Requires one of cron, every and at.",
				Query:   scheduleParams(),
				Headers: []Param{idempotencyKey(), {Name: attributesHeader, Doc: "The message's attributes, as a JSON object of strings. `kind` makes it a typed job."}},
				Body:    "The body of the message.",
				Answers: []Answer{{Status: http.StatusOK, Doc: "The schedule is saved.", JSON: savedSchedule{}}},
			},
			{
				Name: "removeSchedule", Method: http.MethodDelete, serve: (*Handler).deleteSchedule, Doc: "Deletes a schedule and its history.", Query: fence, Headers: once,
				Answers: []Answer{{Status: http.StatusOK, Doc: "The schedule was deleted or did not exist.", JSON: removal{}}},
			},
		}},
		{Path: "schedules/{schedule}/runs", Params: schedule, Operations: []Operation{
			{
				Name: "showRuns", Method: http.MethodGet, serve: (*Handler).listRuns, Doc: "Returns a schedule's history.",
				Answers: []Answer{{Status: http.StatusOK, Doc: "The history.", JSON: runList{}}},
			},
			{
				Name: "triggerSchedule", Method: http.MethodPost, serve: (*Handler).runSchedule, Doc: "Sends a schedule's message now.", Query: fence, Headers: once,
				Answers: []Answer{{Status: http.StatusOK, Doc: "The message is stored.", JSON: sentMessage{}}},
			},
		}},
		{Path: "schedules/{schedule}/pause", Params: schedule, Operations: []Operation{{
			Name: "suspendSchedule", Method: http.MethodPost, serve: setPaused(true), Doc: "Pauses a schedule.", Query: fence, Headers: once, Answers: done,
		}}},
		{Path: "schedules/{schedule}/resume", Params: schedule, Operations: []Operation{{
			Name: "resumeSchedule", Method: http.MethodPost, serve: setPaused(false), Doc: "Resumes a paused schedule.", Query: fence, Headers: once, Answers: done,
		}}},
	}
}

func scheduleParams() []Param {
	return []Param{
		{Name: "queue", Required: true, Doc: "The queue to send to."},
		{Name: "cron", Doc: "A cron expression, or a shortcut such as @daily."},
		{Name: "every", Kind: Span, Doc: "The interval between runs."},
		{Name: "at", Doc: "The time of a one-off run, such as 2030-01-31T08:00:00Z."},
		{Name: "zone", Doc: "The time zone of the cron expression. The default is UTC."},
		{Name: "ends_at", Doc: "The schedule does not run after this time."},
		{Name: "jitter", Kind: Span, Doc: "The maximum random delay for each run."},
		{Name: "overlap", Values: overlapNames(), Doc: "What to do if the previous run is still active. The default is skip."},
		{Name: "catch_up", Kind: Count, Doc: "How many missed runs to send after an outage or pause. The default is 1."},
		{Name: "group", Doc: "The message group."},
		{Name: "priority", Kind: Count, Doc: "The message priority, from 0 to 9."},
		{Name: "paused", Kind: Bool, Doc: "Also pauses the schedule. A paused schedule stays paused without it."},
		fenceParam(),
	}
}
