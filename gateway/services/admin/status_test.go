package admin

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

func TestUnauthenticatedStatusContainsNoTenantNames(t *testing.T) {
	t.Parallel()
	handler := statusHandler{status: func(context.Context) (*adminv1.GetStatusResponse, error) {
		return &adminv1.GetStatusResponse{Problems: []*adminv1.StatusProblem{{Kind: "move_stuck", Namespaces: []string{"acme/orders"}}}}, nil
	}}
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/status/cluster", nil))
	require.Contains(t, response.Body.String(), "move_stuck")
	require.NotContains(t, response.Body.String(), "acme")
}
