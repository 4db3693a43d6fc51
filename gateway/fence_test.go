package gateway_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/flotillakv/flotilla/gateway"
)

// fencedCalls returns a JSON request for each RPC that changes a namespace. In each request, %s is the placeholder for a fence: a lock
// name, and a fencing token that must still be valid.
func fencedCalls() map[string]string {
	return map[string]string{
		"KVService/Put":                  `{"key": "aw==", "fence": %s}`,
		"KVService/Add":                  `{"key": "bg==", "delta": "1", "fence": %s}`,
		"KVService/ExtendTTL":            `{"key": "aw==", "fence": %s}`,
		"KVService/Delete":               `{"key": "aw==", "fence": %s}`,
		"KVService/Txn":                  `{"success": [{"put": {"key": "aw=="}}], "fence": %s}`,
		"KVService/Compact":              `{"revision": "1", "fence": %s}`,
		"LeaseService/GrantLease":        `{"ttl": "10s", "fence": %s}`,
		"LeaseService/RevokeLease":       `{"id": "7", "fence": %s}`,
		"LockService/AcquireLock":        `{"name": "other", "lease": "7", "fence": %s}`,
		"LockService/ReleaseLock":        `{"name": "other", "token": "2", "fence": %s}`,
		"LockService/ForceReleaseLock":   `{"name": "other", "fence": %s}`,
		"ElectionService/Campaign":       `{"name": "leader", "lease": "7", "fence": %s}`,
		"ElectionService/Proclaim":       `{"name": "leader", "token": "3", "fence": %s}`,
		"ElectionService/Resign":         `{"name": "leader", "token": "3", "fence": %s}`,
		"QueueService/SendMessages":      `{"queue": "q", "messages": [{}], "fence": %s}`,
		"QueueService/ReceiveMessages":   `{"queue": "q", "fence": %s}`,
		"QueueService/AckMessages":       `{"queue": "q", "receipts": ["1-0-0"], "fence": %s}`,
		"QueueService/NackMessages":      `{"queue": "q", "receipts": ["1-0-0"], "fence": %s}`,
		"QueueService/ExtendMessages":    `{"queue": "q", "receipts": ["1-0-0"], "fence": %s}`,
		"QueueService/SetQueue":          `{"queue": "q", "fence": %s}`,
		"QueueService/PurgeQueue":        `{"queue": "q", "fence": %s}`,
		"QueueService/RedriveMessages":   `{"queue": "q", "to": "r", "fence": %s}`,
		"QueueService/CancelMessage":     `{"queue": "q", "id": "1", "fence": %s}`,
		"QueueService/RescheduleMessage": `{"queue": "q", "id": "1", "fence": %s}`,
		"QueueService/RedriveMessage":    `{"queue": "q", "id": "1", "to": "r", "fence": %s}`,
		"QueueService/ResumeGroup":       `{"queue": "q", "group": "a", "fence": %s}`,
		"QueueService/PauseQueue":        `{"queue": "q", "fence": %s}`,
		"QueueService/UnpauseQueue":      `{"queue": "q", "fence": %s}`,
		"QueueService/SetGroupLimits":    `{"queue": "q", "group": "a", "inFlightMax": 1, "fence": %s}`,
		"ScheduleService/PutSchedule":    `{"schedule": {"name": "s", "every": "60s", "queue": "q"}, "fence": %s}`,
		"ScheduleService/PauseSchedule":  `{"name": "s", "fence": %s}`,
		"ScheduleService/RunSchedule":    `{"name": "s", "fence": %s}`,
		"ScheduleService/DeleteSchedule": `{"name": "s", "fence": %s}`,

		"PushService/SetPushTarget":    `{"queue": "p", "settings": {"url": "https://receiver.invalid"}, "paused": true, "fence": %s}`,
		"PushService/DeletePushTarget": `{"queue": "p", "fence": %s}`,
		"PushService/PausePushTarget":  `{"queue": "p", "fence": %s}`,
		"PushService/ResumePushTarget": `{"queue": "p", "fence": %s}`,
		"PushService/RotatePushSecret": `{"queue": "p", "fence": %s}`,

		"TriggerService/SetTrigger":    `{"name": "t", "settings": {"queue": "t"}, "fence": %s}`,
		"TriggerService/DeleteTrigger": `{"name": "t", "fence": %s}`,
		"TriggerService/PauseTrigger":  `{"name": "t", "fence": %s}`,
		"TriggerService/ResumeTrigger": `{"name": "t", "fence": %s}`,

		"RegistryService/RegisterInstance":   `{"instance": {"service": "s", "id": "1", "address": "127.0.0.1"}, "lease": "7", "fence": %s}`,
		"RegistryService/SetHealth":          `{"service": "s", "id": "1", "fence": %s}`,
		"RegistryService/DeregisterInstance": `{"service": "s", "id": "1", "fence": %s}`,
		"RegistryService/SetService":         `{"service": "s", "fence": %s}`,
		"ConfigService/PublishConfig":        `{"name": "c", "body": "MQ==", "fence": %s}`,
		"ConfigService/RollbackConfig":       `{"name": "c", "version": "1", "fence": %s}`,
		"ConfigService/SetRollout":           `{"name": "c", "rollout": {"version": "1"}, "fence": %s}`,
		"ConfigService/EndRollout":           `{"name": "c", "version": "1", "fence": %s}`,
		"ConfigService/DeleteConfig":         `{"name": "c", "fence": %s}`,
		"WorkGroupService/SetWorkGroup":      `{"name": "g", "settings": {"partitions": 1}, "fence": %s}`,
		"WorkGroupService/JoinWorkGroup":     `{"name": "g", "worker": "w", "lease": "7", "fence": %s}`,
		"WorkGroupService/ReleasePartitions": `{"name": "g", "token": "1", "partition_tokens": ["1"], "fence": %s}`,
		"WorkGroupService/ReportProgress":    `{"name": "g", "token": "1", "fence": %s}`,
		"WorkGroupService/LeaveWorkGroup":    `{"name": "g", "token": "1", "fence": %s}`,
		"WorkGroupService/DeleteWorkGroup":   `{"name": "g", "fence": %s}`,
		"RateLimitService/CheckRateLimit":    `{"limit": {"name": "r", "rate": 1}, "fence": %s}`,
		"RateLimitService/RefundRateLimit":   `{"limit": {"name": "r", "rate": 1}, "fence": %s}`,
		"RateLimitService/ResetRateLimit":    `{"name": "r", "fence": %s}`,
	}
}

// send makes a request as the tenant, and returns the response's status and body.
func (s *served) send(method, path, body string) (status int, answer string) {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), method, s.url+path, strings.NewReader(body))
	require.NoError(s.t, err)
	request.Header.Set("Authorization", "Bearer "+s.key)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	require.NoError(s.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(s.t, err)
	return response.StatusCode, string(text)
}

func TestEveryMutationAcceptsAFencingToken(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{}).holders()
	held := s.join("reports")
	for call, body := range fencedCalls() {
		status, answer := s.send(http.MethodPost, "/flotilla.v1."+call, fmt.Sprintf(body, fmt.Sprintf(`{"lock": "reports", "token": "%d"}`, held+100)))
		require.Equal(t, http.StatusBadRequest, status, "%s: %s", call, answer)
		require.Contains(t, answer, "REASON_FENCING_TOKEN_STALE", call)
		_, answer = s.send(http.MethodPost, "/flotilla.v1."+call, fmt.Sprintf(body, fmt.Sprintf(`{"lock": "reports", "token": "%d"}`, held)))
		require.NotContains(t, answer, "REASON_INVALID_FIELD", call)
	}
	for _, method := range []string{http.MethodPut, http.MethodDelete} {
		status, answer := s.send(method, fmt.Sprintf("/v1/kv/plain?fence=reports:%d", held+100), "")
		require.Equal(t, http.StatusPreconditionFailed, status, answer)
		require.Contains(t, answer, "REASON_FENCING_TOKEN_STALE")
		status, answer = s.send(method, fmt.Sprintf("/v1/kv/plain?fence=reports:%d", held), "")
		require.Equal(t, http.StatusOK, status, answer)
	}
}

// TestFencedCallsListIsComplete checks that fencedCalls covers every mutation in the API. It recognizes a mutation by its request ID
// field.
func TestFencedCallsListIsComplete(t *testing.T) {
	t.Parallel()
	calls := fencedCalls()
	protoregistry.GlobalFiles.RangeFilesByPackage("flotilla.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				fields := methods.Get(j).Input().Fields()
				if fields.ByName("namespace") == nil || fields.ByName("request_id") == nil {
					continue
				}
				call := string(methods.Get(j).Parent().Name()) + "/" + string(methods.Get(j).Name())
				require.Contains(t, calls, call, "add this RPC to fencedCalls")
			}
		}
		return true
	})
}
