package sqs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// answersFile has real SQS responses that the LocalStack contributors recorded (Apache License 2.0). It is stored outside the repository.
const answersFile = "../../../shared/sqs/answers.json"

// A recording holds the responses that real SQS returned in one test scenario. The `scripts` function provides the calls for each
// scenario, which must reproduce those responses.
type recording struct {
	user
	// query is the client for the query protocol.
	query   client
	answers obj
	// variant is the bracketed part of the scenario's name, without the protocol.
	variant string
}

func TestResponsesMatchRecordedSQSResponses(t *testing.T) {
	t.Parallel()
	data, err := os.ReadFile(answersFile)
	if errors.Is(err, fs.ErrNotExist) {
		t.Skip("the file of recorded SQS responses is missing")
	}
	require.NoError(t, err)
	_, e := start(t)
	viaJSON, viaQuery, all := e.viaJSON(), e.viaBotocore(t), scripts()
	cases := make(map[string]func(*testing.T))
	for name, situation := range decoded(t, data) {
		answers, _ := at(situation, "recorded-content").(obj)
		if len(answers) == 0 {
			continue
		}
		short, variant, _ := strings.Cut(strings.TrimSuffix(strings.TrimPrefix(name, "test_"), "]"), "[")
		cases[name] = func(t *testing.T) { //nolint:thelper // it is the test
			r := &recording{user{t, viaJSON}, viaQuery, answers, regexp.MustCompile(`^sqs(_query)?-?`).ReplaceAllString(variant, "")}
			if strings.HasPrefix(variant, "sqs_query") {
				r.call = viaQuery
			}
			if all[short] == nil { // the file has no requests, so a new recording needs a new script
				t.Skip("there is no script for this recording")
			}
			if strings.Contains(short, "system_attribute_names") && strings.HasPrefix(variant, "sqs_query") {
				t.Skip("Debian's botocore lacks the parameter MessageSystemAttributeNames")
			}
			all[short](r)
			require.Empty(t, slices.Collect(maps.Keys(r.answers)), "recorded responses that the script did not check")
		}
	}
	each(t, cases)
}

// match makes a call and compares its response with the recording.
func (r *recording) match(name, action string, params obj) obj {
	r.t.Helper()
	status, answer := r.call(r.t, action, params)
	r.compare(name, merged(answer, obj{"ResponseMetadata": obj{"HTTPStatusCode": float64(status)}}))
	return answer
}

func (r *recording) receive(name string, q queue, params ...obj) []any {
	r.t.Helper()
	return list(r.match(name, "ReceiveMessage", q.with(params...)), "Messages")
}

// take returns a recorded response and marks it as checked.
func (r *recording) take(name string) any {
	r.t.Helper()
	require.Contains(r.t, r.answers, name)
	defer delete(r.answers, name)
	return r.answers[name]
}

func (r *recording) compare(name string, got any) {
	r.t.Helper()
	want := r.take(name)
	if fields, ok := want.(obj); ok {
		delete(fields, "message") // botocore's copy of Error.Message
		if metadata, ok := fields["ResponseMetadata"].(obj); ok {
			delete(metadata, "HTTPHeaders")
		}
	}
	// Errors differ by protocol: the query protocol adds an empty Detail field, and the JSON protocol adds QueryErrorCode. The recordings
	// are inconsistent about both fields. So if the actual error is in the query protocol's format, convert the expected error to that
	// format.
	if refusal, ok := at(got, "Error").(obj); ok {
		if _, ofQuery := refusal["Detail"]; ofQuery {
			want = merged(obj{"Error": merged(refusalIn(want), obj{"Detail": nil})}, obj{"ResponseMetadata": at(want, "ResponseMetadata")})
		}
	}
	require.Equal(r.t, want, alike(want, got), name)
}

// refusalIn returns the error in a recorded response, without the fields specific to the JSON protocol.
func refusalIn(answer any) obj {
	refusal, _ := at(answer, "Error").(obj)
	delete(refusal, "QueryErrorCode")
	return refusal
}

// The varying pattern matches the placeholders in a recorded response: a name in angle brackets, or an account number.
var varying = regexp.MustCompile(`<[a-z-]+(:\d+)?>|111111111111`)

// The alike function prepares the actual response (got) for comparison with the recorded response (want). Where a value matches a
// placeholder in the recording, it substitutes the recorded value.
func alike(want, got any) any {
	switch w := want.(type) {
	case string:
		pattern := varying.ReplaceAllLiteralString(regexp.QuoteMeta(w), ".+")
		if w == "timestamp" {
			pattern = `\d{10}|\d{13}`
		}
		if g, ok := got.(string); ok && regexp.MustCompile("^(?:"+pattern+")$").MatchString(g) {
			return w
		}
	case obj:
		if g, ok := got.(string); ok { // a policy, encoded as a JSON string
			_ = json.Unmarshal([]byte(g), &got)
		}
		if g, ok := got.(obj); ok {
			fitted := obj{}
			for name, value := range g {
				fitted[name] = alike(w[name], value)
			}
			return fitted
		}
	case []any:
		if g, ok := got.([]any); ok && len(g) == len(w) {
			fitted := make([]any, len(g))
			for i := range g {
				fitted[i] = alike(w[i], g[i])
			}
			return fitted
		}
	}
	return got
}

// The `without` function removes a message attribute that the recorded response omits.
func without(message any, attribute string) any {
	attributes, _ := at(message, "Attributes").(obj)
	delete(attributes, attribute)
	return message
}

func scripts() map[string]func(*recording) {
	waiting, visible := obj{"WaitTimeSeconds": 20}, obj{"VisibilityTimeout": "0"}
	byID := obj{"ContentBasedDeduplication": "false"}
	names := func(parameter string, names ...string) obj { return obj{parameter: append([]string{}, names...)} }
	dedup := func(id string) obj { return obj{"MessageDeduplicationId": id} }
	twenty := func(member obj) obj { return entries(slices.Repeat([]obj{member}, 20)...) }
	oneMiB := obj{"MessageBody": strings.Repeat("a", 1<<20-8), "MessageAttributes": obj{"k": stringValue("x")}}
	invalidLabels := map[string]string{"empty": "", "too_long": strings.Repeat("a", 129), "spaces": "group 123"}
	// The duplicates function returns a test script that sends messages with the same deduplication ID to different message groups.
	duplicates := func(attributes obj, bodies ...string) func(*recording) {
		return func(r *recording) {
			q := r.fifo(merged(long(), byID, attributes))
			for i, m := range bodies {
				q.send(m, group(strconv.Itoa(i)), dedup("same"))
			}
			r.receive("same-dedup-different-grp-1", q)
			r.receive("same-dedup-different-grp-2", q)
		}
	}
	// The `once` function returns a test script that sends, receives and deletes a message. The script then sends a duplicate to the
	// message group that the `again` parameter names.
	once := func(name, again string) func(*recording) {
		return func(r *recording) {
			q, how := r.fifo(long()), obj{}
			if r.variant == "False" {
				q.set(byID)
				how = dedup("same")
			}
			q.send(`{"foo": "bar"}`, group("first"), how)
			q.do("DeleteMessage", handle(r.receive("get-messages", q)[0]))
			q.send(`{"foo": "bar"}`, group(again), how)
			r.receive(name, q)
		}
	}
	filters := func(parameter string) func(*recording) {
		return func(r *recording) {
			q := r.create(visible)
			q.send("msg", obj{"MessageAttributes": obj{"Foo": stringValue("Bar")}})
			r.receive("all_attributes", q, names(parameter, "All"))
			r.receive("all_system_and_message_attributes", q, names(parameter, "All"), names("MessageAttributeNames", "All"))
			r.receive("single_attribute", q, names(parameter, "SenderId"))
			r.receive("multiple_attributes", q, names(parameter, "SenderId", "SequenceNumber"))
		}
	}
	const trace = "Root=1-5759e988-bd862e3fe1be46a994272793;Parent=53995c3f42cd8ad8;Sampled=1"
	traced := func(id string) obj { return obj{"MessageSystemAttributes": obj{"AWSTraceHeader": stringValue(id)}} }

	return map[string]func(*recording){
		"send_receive_max_number_of_messages": func(r *recording) {
			r.receive("send_max_number_of_messages", r.create(nil), obj{"MaxNumberOfMessages": 11})
		},
		"send_oversized_message": func(r *recording) {
			r.match("send_oversized_message", "SendMessage", r.create(nil).with(oneMiB, body(strings.Repeat("a", 1<<20-7))))
		},
		"send_message_batch_with_oversized_contents": func(r *recording) {
			r.match("send_oversized_message_batch", "SendMessageBatch", r.create(nil).with(entries(oneMiB, body("a"))))
		},
		"send_message_batch_with_oversized_contents_with_updated_maximum_message_size": func(r *recording) {
			batch := entries(merged(oneMiB, body(strings.Repeat("a", 2040)), obj{"Id": "1"}), merged(body("a"), obj{"Id": "2"}))
			r.match("send_oversized_message_batch", "SendMessageBatch", r.create(obj{"MaximumMessageSize": "2048"}).with(batch))
		},
		"send_batch_message_size": func(r *recording) {
			batch := entries(body(strings.Repeat("a", 1024)), body(strings.Repeat("a", 1025)))
			r.match("send-message-batch-result", "SendMessageBatch", r.create(obj{"MaximumMessageSize": "1024"}).with(batch))
		},
		"send_empty_message": func(r *recording) { r.match("send_empty_message", "SendMessage", r.create(nil).with(body(""))) },
		"send_message_with_empty_string_attribute": func(r *recording) {
			r.match("empty-string-attr", "SendMessage", r.create(nil).with(body("m"), obj{"MessageAttributes": obj{"ErrorDetails": stringValue("")}}))
		},
		"create_fifo_queue_with_different_attributes_raises_error": func(r *recording) {
			r.match("queue-already-exists", "CreateQueue", obj{"QueueName": r.fifo(nil).name, "Attributes": merged(obj{"FifoQueue": "true"}, byID)})
		},
		"create_queue_with_different_attributes_raises_exception": func(r *recording) {
			q := r.create(obj{"ReceiveMessageWaitTimeSeconds": "1", "DelaySeconds": "1"})
			r.match("create_queue_01", "CreateQueue", obj{"QueueName": q.name, "Attributes": obj{"ReceiveMessageWaitTimeSeconds": "1", "DelaySeconds": "2"}})
			q.set(obj{"DelaySeconds": "2"})
			r.match("create_queue_02", "CreateQueue", obj{"QueueName": q.name, "Attributes": obj{"DelaySeconds": "1"}})
		},
		"create_standard_queue_with_fifo_attribute_raises_error": func(r *recording) {
			for name, attributes := range map[string]obj{
				"fifo-queue": {"FifoQueue": "false"}, "content-based-deduplication": byID, "deduplication-scope": {"DeduplicationScope": "queue"}, "throughput-limit": {"FifoThroughputLimit": "perQueue"},
			} {
				r.match("invalid-attribute-"+name, "CreateQueue", obj{"QueueName": "standard", "Attributes": attributes})
			}
		},
		"change_message_visibility_after_visibility_timeout_expiration": func(r *recording) {
			q := r.create(obj{"VisibilityTimeout": "1"})
			q.send("m")
			m := q.poll()[0]
			q.awaitVisible(1)
			r.match("visibility_timeout_expired", "ChangeMessageVisibility", q.with(handle(m), hidden(2)))
		},
		"delete_after_visibility_timeout": func(r *recording) {
			q := r.create(obj{"VisibilityTimeout": "1"})
			q.send("m")
			m := q.poll()[0]
			q.awaitVisible(1)
			q.do("DeleteMessage", handle(m))
			r.receive("delete_after_timeout_queue_empty", q)
		},
		"fifo_delete_after_visibility_timeout": func(r *recording) {
			q := r.fifo(obj{"VisibilityTimeout": "1"})
			q.send("foobar", group("1"))
			m := r.receive("received_sqs_message", q)[0]
			q.awaitVisible(1)
			r.match("delete_after_timeout_fifo", "DeleteMessage", q.with(handle(m)))
		},
		"fifo_empty_message_groups_added_back_to_queue": func(r *recording) {
			q := r.fifo(long())
			q.send("Message 1", group("g"))
			m := r.receive("inital-fifo-receive", q)[0] //nolint:misspell // as it was recorded
			r.receive("empty-fifo-receive", q)
			q.do("DeleteMessage", handle(m))
			q.send("Message 2", group("g"))
			r.receive("final-fifo-receive", q)
		},
		"fifo_queue_send_message_with_delay_seconds_fails": func(r *recording) {
			r.match("send_message", "SendMessage", r.fifo(nil).with(body("m"), group("1"), obj{"DelaySeconds": 2}))
		},
		"fifo_queue_send_message_with_zero_delay_defaults_to_queue_delay": func(r *recording) {
			q, slow, m := r.fifo(obj{"DelaySeconds": "1"}), r.fifo(obj{"DelaySeconds": "900"}), merged(body("message-1"), group("1"), obj{"DelaySeconds": 0})
			slow.do("SendMessage", m)
			r.match("send_message_result", "SendMessage", q.with(m))
			r.receive("receive_message_initial_result", slow)
			r.receive("receive_message_after_delay_result", q, waiting)
		},
		"fifo_message_attributes": func(r *recording) {
			q := r.fifo(visible)
			r.match("send_message", "SendMessage", q.with(body("message-body-1"), group("group-1"), dedup("dedup-1")))
			r.receive("receive_message_0", q, everything())
			r.receive("receive_message_1", q, everything())
		},
		"too_many_entries_in_batch_request": func(r *recording) {
			r.match("test_too_many_entries_in_batch_request", "SendMessageBatch", r.create(nil).with(twenty(body("m"))))
		},
		"change_message_visibility_batch_with_too_large_batch": func(r *recording) {
			r.match("error_response", "ChangeMessageVisibilityBatch", r.create(nil).with(twenty(merged(handle(nil), hidden(1)))))
		},
		"invalid_batch_id": func(r *recording) {
			r.match("test_invalid_batch_id", "SendMessageBatch", r.create(nil).with(entries(merged(body("m"), obj{"Id": "a b"}))))
		},
		"delete_message_batch_invalid_msg_id": func(r *recording) {
			r.match("error_response", "DeleteMessageBatch", r.create(nil).with(entries(obj{"Id": r.variant, "ReceiptHandle": "h"})))
		},
		"send_batch_missing_deduplication_id_for_fifo_queue": func(r *recording) {
			batch := entries(merged(body("a"), group("g"), dedup("a")), merged(body("b"), group("g")))
			r.match("test_missing_deduplication_id_for_fifo_queue", "SendMessageBatch", r.fifo(byID).with(batch))
		},
		"send_batch_missing_message_group_id_for_fifo_queue": func(r *recording) {
			r.match("test_missing_message_group_id_for_fifo_queue", "SendMessageBatch", r.fifo(nil).with(entries(merged(body("a"), group("g")), body("b"))))
		},
		"posting_to_fifo_requires_deduplicationid_group_id": func(r *recording) {
			q := r.fifo(byID)
			r.match("invalid-parameter-value", "SendMessage", q.with(body("m"), group("g")))
			r.match("missing-parameter", "SendMessage", q.with(body("m"), dedup("d")))
			r.take("invalid-parameter-value-query") // skip the two "-query" responses, which repeat the JSON responses above
			r.take("missing-parameter-query")
		},
		"send_message_to_standard_queue_with_invalid_message_group_id": func(r *recording) {
			r.match("error-response", "SendMessage", r.create(nil).with(body("m"), group(invalidLabels[r.variant])))
		},
		"message_deduplication_id_invalid": func(r *recording) {
			r.match("error-response", "SendMessage", r.fifo(nil).with(body("m"), group("g"), dedup(invalidLabels[r.variant])))
		},
		"fifo_deduplication_arrives_once_after_delete":       once("get-messages-duplicate", "first"),
		"fifo_deduplication_not_on_message_group_id":         once("get-dedup-messages", "second"),
		"sqs_fifo_same_dedup_id_different_message_groups":    duplicates(nil, "Test", "Test"),
		"sqs_fifo_message_group_scope_no_throughput_setting": duplicates(obj{"DeduplicationScope": "messageGroup"}, "Test", "Test"),
		"fifo_high_throughput_ordering":                      duplicates(obj{"DeduplicationScope": "messageGroup", "FifoThroughputLimit": "perMessageGroupId"}, "Test1", "Test2"),
		"fair_queue_with_message_group_id": func(r *recording) {
			q := r.create(nil)
			r.match("send_message", "SendMessage", q.with(body("message"), group("test")))
			r.receive("get-message-with-deduplication-id", q, everything())
		},
		"dead_letter_queue_message_attributes": func(r *recording) {
			letters := r.create(nil)
			q := r.create(merged(visible, deadLettersTo(letters, 1)))
			r.compare("dlq-arn", letters.attribute("QueueArn"))
			r.compare("sourcen-arn", q.attribute("QueueArn"))
			q.send("message-1", traced(trace), obj{"MessageAttributes": obj{"MyAttribute": stringValue("foobar")}})
			q.send("message-2")
			for _, step := range []struct {
				name string
				from queue
			}{{"rec-pre-dlq", q}, {"dlq-messages", letters}} {
				got := step.from.poll()
				r.compare(step.name, []any{without(got[0], "SenderId"), without(got[1], "SenderId")})
				require.Empty(r.t, q.poll()) // this receive moves the dead letters
			}
		},
		"aws_trace_header_propagation": func(r *recording) {
			q := r.create(nil)
			q.send("test", traced("Root=1-3152b799-8954dae64eda91bc9a23a7e8;Parent=7fa8c0f79203be72;Sampled=1"),
				obj{"MessageAttributes": obj{"timestamp": obj{"DataType": "Number", "StringValue": "1493147359900"}}})
			m, _ := q.poll(names("AttributeNames", "SentTimestamp", "AWSTraceHeader"))[0].(obj)
			m["MessageAttributes"] = obj{"timestamp": text(m, "MessageAttributes", "timestamp", "StringValue")} // the recorder mistook this attribute for a timestamp
			r.compare("xray-msg", m)
		},
		"receive_message_message_attribute_names_filters": func(r *recording) {
			q := r.create(visible)
			r.match("send_message_response", "SendMessage", q.with(body("msg"), obj{"MessageAttributes": obj{"Help.Me": stringValue("Me"), "Hello": stringValue("There"), "General": stringValue("Kenobi")}}))
			for name, wanted := range map[string][]string{"empty_filter": nil, "all_name": {"All"}, "illegal_name_1": {"AWS."}, "illegal_name_2": {"..foo"}} {
				r.receive(name, q, names("MessageAttributeNames", wanted...))
			}
			for name, wanted := range map[string][]string{
				"all_wildcard_asterisk": {"*"}, "all_wildcard": {".*"}, "only_non_existing_names": {"Foo", "Help"}, "only_existing": {"Hello", "General"},
				"existing_and_non_existing": {"Foo", "Hello"}, "prefix_filter": {"Hel.*"},
			} {
				r.compare(name, list(q.do("ReceiveMessage", names("MessageAttributeNames", wanted...)), "Messages")[0])
			}
		},
		"receive_message_attribute_names_filters":                filters("AttributeNames"),
		"receive_message_message_system_attribute_names_filters": filters("MessageSystemAttributeNames"),
		"message_system_attribute_names_with_attribute_names": func(r *recording) {
			q := r.create(visible)
			q.send("msg")
			r.receive("same_values", q, names("AttributeNames", "All"), names("MessageSystemAttributeNames", "All"))
			r.receive("different_values", q, names("AttributeNames", "All"), names("MessageSystemAttributeNames", "SenderId"))
		},
		"send_receive_wait_time_seconds": func(r *recording) {
			q := r.create(long())
			q.do("SendMessageBatch", entries(body("message"), body("message")))
			r.receive("recieve_message_error_too_large", q, obj{"WaitTimeSeconds": 21}) //nolint:misspell // as it was recorded
			r.receive("recieve_message_error_too_small", q, obj{"WaitTimeSeconds": -1}) //nolint:misspell // likewise
			r.receive("empty_short_poll_by_default_resp", q)
			r.receive("empty_short_poll_explicit_resp", q, obj{"WaitTimeSeconds": 0})
		},
		"receive_empty_queue": func(r *recording) {
			q := r.create(nil)
			r.receive("empty_short_poll_resp_no_param", q)
			r.receive("empty_short_poll_resp", q, obj{"WaitTimeSeconds": 0})
			r.receive("empty_long_poll_resp", q, obj{"WaitTimeSeconds": 1})
		},
		"send_message_via_queue_url_with_json_protocol": func(r *recording) { r.receive("receive-json-on-queue-url", r.create(nil)) },
		"non_existent_queue": func(r *recording) {
			q := r.create(nil)
			q.do("DeleteQueue")
			r.match("queue-does-not-exist", "GetQueueAttributes", q.with())
			r.match("queue-does-not-exist-url", "GetQueueUrl", obj{"QueueName": q.name})
			r.call = r.query
			r.match("queue-does-not-exist-query", "GetQueueAttributes", q.with())
		},
		"sse_queue_attributes": func(r *recording) {
			q, asked := r.create(nil), names("AttributeNames", "KmsMasterKeyId", "KmsDataKeyReusePeriodSeconds", "SqsManagedSseEnabled")
			q.set(obj{"KmsMasterKeyId": "testKeyId", "KmsDataKeyReusePeriodSeconds": "6000", "SqsManagedSseEnabled": "false"})
			r.match("sse_kms_attributes", "GetQueueAttributes", q.with(asked))
			q.set(obj{"SqsManagedSseEnabled": "true"})
			r.match("sse_sqs_attributes", "GetQueueAttributes", q.with(asked))
		},
		"set_queue_attributes_default_values": func(r *recording) {
			q := r.create(nil)
			all := q.with(names("AttributeNames", "All"))
			r.match("get-queue-attributes-initial-values", "GetQueueAttributes", all)
			q.set(obj{"KmsMasterKeyId": "testKeyId", "KmsDataKeyReusePeriodSeconds": "6000"})
			r.match("get-queue-attributes-after-update", "GetQueueAttributes", all)
			q.set(obj{"KmsMasterKeyId": "", "KmsDataKeyReusePeriodSeconds": "300"})
			r.match("get-queue-attributes-after-set-to-defaults", "GetQueueAttributes", all)
		},
		"sqs_permission_lifecycle": func(r *recording) {
			q := r.create(nil)
			const first, second, prefix = "crossaccountpermission", "crossaccountpermission2", "get-queue-policy-attribute"
			allow := func(label string, accounts ...string) obj {
				return q.with(obj{"Label": label, "AWSAccountIds": accounts, "Actions": []string{"ReceiveMessage"}})
			}
			shown := func(name string) {
				r.match(prefix+name, "GetQueueAttributes", q.with(names("AttributeNames", "Policy")))
			}
			r.match("add-permission-response", "AddPermission", allow(first, "668614515564", "111111111111"))
			shown("")
			r.match("remove-permission-response", "RemovePermission", q.with(obj{"Label": first}))
			shown("-after-removal")
			r.must("AddPermission", allow(first, "111111111111"))
			shown("-first-account-same-label")
			r.match(prefix+"-second-account-same-label", "AddPermission", allow(first, "111111111111"))
			r.must("AddPermission", allow(second, "111111111111"))
			shown("-second-account-different-label")
			q.do("RemovePermission", obj{"Label": first})
			shown("-delete-first-permission")
			q.do("RemovePermission", obj{"Label": second})
			shown("-delete-second-permission")
			r.match(prefix+"-delete-non-existent-label", "RemovePermission", q.with(obj{"Label": second}))
		},
		"list_queues_pagination": func(r *recording) {
			const prefix = "7f7df0f5-test-queue-"
			for i := range 10 {
				r.createNamed(prefix+strconv.Itoa(i), nil)
			}
			var token any
			for _, step := range []struct {
				name string
				size any
			}{{"list_all", nil}, {"list_two_max", 2}, {"list_remaining", 10}} {
				want, got := r.take(step.name), r.must("ListQueues", obj{"QueueNamePrefix": prefix, "MaxResults": step.size, "NextToken": token})
				token = got["NextToken"]
				require.Equal(r.t, at(want, "NextToken") == nil, token == nil)
				host := regexp.MustCompile(`http://[^/]+/\d{12}/`) // the recording used a different host
				require.Equal(r.t, host.ReplaceAllString(fmt.Sprint(at(want, "QueueUrls")), ""), host.ReplaceAllString(fmt.Sprint(got["QueueUrls"]), ""))
			}
		},
	}
}
