package sqs

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	signer "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

func requireRefused(t *testing.T, r *http.Request, status int, code, words string) {
	t.Helper()
	got, answer := answerTo(t, r)
	require.Equal(t, []any{status, code}, []any{got, text(answer, "Error", "Code")}, "%v", answer)
	require.Contains(t, text(answer, "Error", "Message"), words)
}

func mustRun(t *testing.T, home *process.Home, args ...string) string {
	t.Helper()
	printed := home.Run(t, args...)
	require.Zero(t, printed.Code, printed.Stderr)
	return printed.Stdout
}

func keyID(pair aws.Credentials) string { return strings.ToLower(pair.AccessKeyID[4:]) }

//nolint:thelper // the functions are the tests
func TestAuthenticationAndRequestLimits(t *testing.T) {
	t.Parallel()
	node, e := start(t)
	with := func(t *testing.T, flags ...string) endpoint {
		return endpoint{e.url, pairOf(t, node.Home, append([]string{"key", "create", "--aws"}, flags...)...)}
	}
	each(t, map[string]func(*testing.T){
		"signatures": func(t *testing.T) {
			const mismatch, forbidden = "SignatureDoesNotMatch", http.StatusForbidden
			e := with(t)
			signed := func(how signing) *http.Request { return e.signed(t, "ListQueues", "{}", how) }
			requireRefused(t, signed(signing{service: "s3"}), forbidden, mismatch, "correct service")
			requireRefused(t, signed(signing{at: time.Now().Add(-20 * time.Minute)}), forbidden, mismatch, "Signature expired")
			requireRefused(t, signed(signing{at: time.Now().Add(20 * time.Minute)}), forbidden, mismatch, "not yet current")
			for _, change := range []func(*http.Request){
				func(r *http.Request) { r.Body = io.NopCloser(strings.NewReader("[]")) },
				func(r *http.Request) { r.Header.Set("X-Amz-Target", "AmazonSQS.PurgeQueue") },
				func(r *http.Request) { r.URL.Path = "/other" },
				func(r *http.Request) { r.URL.RawQuery = "a=b" },
				func(r *http.Request) { r.Host = "other" },
				func(r *http.Request) {
					r.Header.Set("Authorization", strings.Replace(r.Header.Get("Authorization"), "us-east-1", "eu-west-1", 1))
				},
			} {
				r := signed(signing{})
				change(r)
				requireRefused(t, r, forbidden, mismatch, "does not match")
			}
			r := e.signed(t, "", "Action=ListQueues", signing{})
			r.Header.Set("X-Amz-Target", "AmazonSQS.PurgeQueue")
			status, _, response := exchange(t, r)
			require.Equal(t, forbidden, status)
			require.Regexp(t, "<Code>"+mismatch+"</Code>.*X-Amz-Target", string(response))
			r = signed(signing{})
			r.Header.Set("Authorization", "Bearer "+node.Info.APIKey)
			requireRefused(t, r, http.StatusBadRequest, "IncompleteSignature", "key create --aws")
			r.Header.Del("Authorization")
			requireRefused(t, r, forbidden, "MissingAuthenticationToken", "")
			e.pair.SecretAccessKey = with(t).pair.SecretAccessKey
			requireRefused(t, signed(signing{}), forbidden, mismatch, "does not match")
			e.pair.AccessKeyID = "FLKAAAAAAAAAAAAAAAAA"
			requireRefused(t, signed(signing{}), forbidden, "InvalidClientTokenId", "security token")
		},
		"any region reaches the same queue": func(t *testing.T) {
			q := user{t, e.viaJSON()}.create(nil)
			for _, region := range []string{"eu-west-1", "example"} {
				status, response := answerTo(t, e.signed(t, "GetQueueUrl", `{"QueueName":"`+q.name+`"}`, signing{region: region}))
				require.Equal(t, http.StatusOK, status, response)
				require.Equal(t, q.url, text(response, "QueueUrl"))
			}
		},
		"the parameters select the protocol": func(t *testing.T) {
			q := user{t, e.viaJSON()}.create(nil)
			params := "Action=GetQueueUrl&QueueName=" + q.name
			for _, c := range []struct{ query, body, want string }{
				{"", params, "<QueueUrl>"},
				{params, "", "<QueueUrl>"},
				{"", `{"QueueName":"` + q.name + `","Label":"&Action=ListQueues&"}`, `"QueueUrl":"`},
			} {
				r := e.signed(t, "", c.body, signing{})
				r.URL.RawQuery = c.query
				r.Header.Set("X-Amz-Target", "AmazonSQS.GetQueueUrl")
				e.sign(t, r, c.body, signing{})
				_, _, response := exchange(t, r)
				require.Contains(t, string(response), c.want+q.url)
			}
		},
		"a signed URL of the queue": func(t *testing.T) {
			q := user{t, e.viaJSON()}.create(nil)
			const emptySum = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
			for age, want := range map[time.Duration]int{time.Hour: http.StatusOK, 3 * time.Hour: http.StatusForbidden} {
				r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, q.url+"?Action=SendMessage&X-Amz-Expires=7200&MessageBody="+url.QueryEscape("a b+c~*ü"), nil)
				require.NoError(t, err)
				link, _, err := signer.NewSigner().PresignHTTP(t.Context(), e.pair, r, emptySum, "sqs", "us-east-1", time.Now().Add(-age))
				require.NoError(t, err)
				r.URL, err = url.Parse(link)
				require.NoError(t, err)
				status, _, answer := exchange(t, r)
				require.Equal(t, want, status, "%s", answer)
			}
			require.Equal(t, []string{"a b+c~*ü"}, bodies(q.poll()))
		},
		"malformed requests": func(t *testing.T) {
			q := user{t, e.viaJSON()}.create(nil)
			send := `{"QueueUrl":"` + q.url + `","MessageBody":`
			for _, c := range []struct{ action, body, code string }{
				{"SendMessage", send + `"\ud83d alone"}`, "InvalidMessageContents"},
				{"SendMessage", send + "\"caf\xe9\"}", "InvalidMessageContents"},
				{"SendMessage", send + `5}`, "MalformedInput"},
				{"SendMessage", send, "MalformedInput"},
				{"SendMessage", `{}`, "MissingParameter"},
				{"SendMessageBatch", `{"Entries":[{}` + strings.Repeat(",{}", 100_000) + `]}`, "MalformedInput"},
				{"Dance", `{}`, "InvalidAction"},
			} {
				requireRefused(t, e.signed(t, c.action, c.body, signing{}), http.StatusBadRequest, c.code, "")
			}
			huge := e.signed(t, "SendMessage", strings.Repeat(" ", 7<<20), signing{})
			huge.Header.Set("Expect", "100-continue") // otherwise the rejection can arrive while the body is still being sent
			requireRefused(t, huge, http.StatusBadRequest, invalidValue, "shorter than 1048576 bytes")
			send = "Action=SendMessage&QueueUrl=" + q.url + "&MessageBody="
			for body, want := range map[string]string{
				send + "caf%E9": "<Code>InvalidMessageContents<", send + "%": "<Code>MalformedInput<", send + "a&DelaySeconds=soon": "<Code>InvalidParameterValue<",
				"": "<UnknownOperationException/>", "Action=ReceiveMessage&QueueUrl=" + q.url: "<ReceiveMessageResult/>",
			} {
				_, _, answer := exchange(t, e.signed(t, "", body, signing{}))
				require.Contains(t, string(answer), want)
			}
			q.requireEmpty()
		},
		"an API key's permissions are enforced": func(t *testing.T) {
			owner := user{t, e.viaJSON()}
			q, other := owner.createNamed("allowed-q", long()), owner.create(nil)
			other.send("known to the node")
			sender := user{t, with(t, "--allow", "queue-send::allowed-").viaJSON()}
			sender.must("SendMessage", q.with(body("m")))
			sender.must("GetQueueUrl", obj{"QueueName": q.name})
			sender.createNamed(q.name, long())
			sender.refused("AccessDenied", "CreateQueue", obj{"QueueName": "allowed-new"})
			m := q.poll()[0]
			source := obj{"SourceArn": q.attribute("QueueArn")}
			owner.create(deadLettersTo(q, 1))
			all := merged(body("m"), handle(m), hidden(1), source, obj{
				"Attributes": obj{"DelaySeconds": "1"}, "Tags": obj{"a": "b"}, "TagKeys": []string{"a"}, "Label": "l", "AWSAccountIds": []string{"1"}, "Actions": []string{"*"},
			})
			for _, action := range []string{
				"ReceiveMessage", "DeleteMessage", "ChangeMessageVisibility", "PurgeQueue", "DeleteQueue", "GetQueueAttributes", "SetQueueAttributes", "TagQueue", "UntagQueue",
				"ListQueueTags", "AddPermission", "RemovePermission", "ListQueues", "ListDeadLetterSourceQueues", "StartMessageMoveTask", "ListMessageMoveTasks",
			} {
				sender.refused("AccessDenied", action, q.with(all))
			}
			for _, name := range []string{other.name, "not-there"} {
				sender.refused("AccessDenied", "SendMessage", obj{"QueueUrl": name, "MessageBody": "m"})
				sender.refused("AccessDenied", "GetQueueUrl", obj{"QueueName": name})
				sender.refused("AccessDenied", "CreateQueue", obj{"QueueName": name})
			}
			user{t, with(t, "--allow", "queue-receive").viaJSON()}.refused("AccessDenied", "SendMessage", q.with(body("m")))
		},
		"tenants and namespaces are isolated": func(t *testing.T) {
			mustRun(t, node.Home, "tenant", "create", "acme")
			mustRun(t, node.Home, "namespace", "create", "staging")
			q := user{t, e.viaJSON()}.create(long())
			sent := q.send("mine")
			m := q.poll()[0]
			for _, flags := range [][]string{{"--tenant", "acme"}, {"--allow", "queue-send,queue-receive:staging"}} {
				other := user{t, with(t, flags...).viaJSON()}
				other.refused(noSuchQueue, "SendMessage", q.with(body("m")))
				require.Empty(t, other.must("ListQueues", obj{}))
				own := other.createNamed(q.name, nil)
				require.NotEqual(t, sent["MessageId"], own.send("theirs")["MessageId"])
				require.Equal(t, []string{"theirs"}, bodies(own.poll()))
				own.fails("ReceiptHandleIsInvalid", "DeleteMessage", handle(m))
			}
			require.Equal(t, "1", q.attribute("ApproximateNumberOfMessagesNotVisible"))
		},
		"revoking an API key fails a long poll that uses its AWS access key": func(t *testing.T) {
			q, first := user{t, e.viaJSON()}.create(nil), with(t)
			second := endpoint{e.url, pairOf(t, node.Home, "key", "rotate", keyID(first.pair), "--aws")}
			user{t, second.viaJSON()}.must("SendMessage", q.with(body("m"), obj{"DelaySeconds": 900}))
			polled := longPoll(t, first, q)
			require.NoError(t, node.Client(t).RevokeAPIKey(t.Context(), keyID(first.pair)))
			require.Equal(t, http.StatusForbidden, <-polled)
		},
		"both APIs have the same queues": func(t *testing.T) {
			u, native := user{t, e.viaJSON()}, node.Client(t).Namespace("default").Queue("native")
			_, err := native.Send(t.Context(), []byte{0, 0xff}, &flotilla.SendOptions{Attributes: map[string]string{"traceparent": "00-1", "aws.types": "{"}})
			require.NoError(t, err)
			q := queue{u, "native", text(u.must("GetQueueUrl", obj{"QueueName": "native"}), "QueueUrl")}
			m := q.poll(hidden(3600))[0]
			require.Equal(t, "AP8=", at(m, "Body"))
			require.Equal(t, obj{"traceparent": stringValue("00-1"), "flotilla.encoding": stringValue("base64")}, at(m, "MessageAttributes"))
			q.do("TagQueue", obj{"Tags": obj{"a": "b"}})
			q.send("hello", obj{"MessageAttributes": obj{"color": stringValue("red")}})
			got, err := native.Receive(t.Context(), nil)
			require.NoError(t, err)
			require.Equal(t, []string{"hello", "red"}, []string{string(got[0].Body), got[0].Attributes["color"]})
			mustRun(t, node.Home, "queue", "set", "native", "--visibility", "77s", "--messages-max", "2")
			require.Equal(t, "77", q.attribute("VisibilityTimeout"))
			require.Equal(t, obj{"a": "b"}, q.do("ListQueueTags")["Tags"])
			attempt := func() *http.Request {
				r := e.signed(t, "SendMessage", string(encoded(t, q.with(body("one too many")))), signing{})
				r.Header.Set("Amz-Sdk-Invocation-Id", "the same for both")
				return r
			}
			requireRefused(t, attempt(), http.StatusForbidden, "RequestThrottled", "messages_max")
			q.do("DeleteMessage", handle(m))
			status, answer := answerTo(t, attempt())
			require.Equal(t, http.StatusOK, status, answer)

			mustRun(t, node.Home, "queue", "send", "bare", "m")
			require.Equal(t, "345600", u.createNamed("bare", long()).attribute("MessageRetentionPeriod"))
		},
		"retrying a send after a lost response creates no duplicate": func(t *testing.T) {
			q, lossy := user{t, e.viaJSON()}.create(nil), &losesFirstAnswer{}
			_, err := e.sdk(func(o *awssqs.Options) { o.HTTPClient = lossy }).SendMessage(t.Context(), &awssqs.SendMessageInput{QueueUrl: &q.url, MessageBody: new("once")})
			require.NoError(t, err)
			require.EqualValues(t, 2, lossy.requests.Load())
			require.Equal(t, []string{"once"}, bodies(q.poll()))
		},
		"concurrent tag updates are all kept": func(t *testing.T) {
			q := user{t, e.viaJSON()}.create(nil)
			errs := make([]error, 8)
			var tagging sync.WaitGroup
			for i := range errs {
				tagging.Go(func() {
					_, errs[i] = e.sdk().TagQueue(t.Context(), &awssqs.TagQueueInput{QueueUrl: &q.url, Tags: map[string]string{strconv.Itoa(i): "x"}})
				})
			}
			tagging.Wait()
			require.Equal(t, make([]error, 8), errs)
			require.Len(t, q.do("ListQueueTags")["Tags"], 8)
		},
	})
}

type losesFirstAnswer struct{ requests atomic.Int32 }

func (l *losesFirstAnswer) Do(r *http.Request) (*http.Response, error) {
	response, err := http.DefaultClient.Do(r)
	if l.requests.Add(1) == 1 && err == nil {
		err = response.Body.Close()
		response.StatusCode, response.Body = http.StatusBadGateway, io.NopCloser(&bytes.Buffer{})
	}
	return response, err
}

// longPoll starts a long poll, and returns once the node is reading the request. The channel receives the status, or 0 after an error.
func longPoll(t *testing.T, e endpoint, q queue) <-chan int {
	t.Helper()
	r := e.signed(t, "ReceiveMessage", string(encoded(t, q.with(obj{"WaitTimeSeconds": 20}))), signing{})
	r.Header.Set("Expect", "100-continue")
	reading, isRead := context.WithCancel(t.Context())
	r = r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{Got100Continue: isRead}))
	polled := make(chan int, 1)
	go func() {
		defer isRead()
		status := 0
		if response, err := patient.Do(r); err == nil && response.Body.Close() == nil {
			status = response.StatusCode
		}
		polled <- status
	}()
	<-reading.Done()
	return polled
}

func TestMemoryForUnauthenticatedRequestBodiesIsBounded(t *testing.T) {
	t.Parallel()
	_, e := start(t)
	small := user{t, e.viaJSON()}
	header := e.signed(t, "ListQueues", "{}", signing{}).Header
	var answers []string
	for range 11 { // ten bodies of 6 MiB fit in the limit of 64 MiB per client address, and the eleventh does not
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", strings.TrimPrefix(e.url, "http://"))
		require.NoError(t, err)
		defer conn.Close()
		_, err = fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\nExpect: 100-continue\r\n", 6<<20)
		require.NoError(t, errors.Join(err, header.Write(conn)))
		_, err = io.WriteString(conn, "\r\n")
		require.NoError(t, err)
		line, err := bufio.NewReader(conn).ReadString('\n')
		require.NoError(t, err)
		answers = append(answers, strings.Fields(line)[1])
	}
	require.Equal(t, append(slices.Repeat([]string{"100"}, 10), "403"), answers)
	small.must("ListQueues", obj{})
}

func TestQueueStateIsSharedAcrossNodesAndSurvivesARestart(t *testing.T) {
	t.Parallel()
	flags := []string{"--nodes", "3", "--data-shards", "1", "--listen-sqs", "127.0.0.1:0"}
	node, first := start(t, flags...)
	one := user{t, first.viaGo()}.fifo(long())
	two := queue{user{t, endpoint{node.Info.SQSURLs[1], first.pair}.viaGo()}, one.name, one.url}

	two.send("a", group("g"))
	one.set(obj{"ContentBasedDeduplication": "false"})
	two.fails(invalidValue, "SendMessage", body("b"), group("g"))
	one.set(obj{"ContentBasedDeduplication": "true"})
	two.send("b", group("g"))
	got := two.poll()
	require.Equal(t, []string{"a", "b"}, bodies(got))

	node.Kill(t)
	node.Start(t, flags...)
	third := endpoint{node.Info.SQSURLs[2], first.pair}
	three := queue{user{t, third.viaGo()}, one.name, one.url}
	three.do("DeleteMessageBatch", entries(handle(got[0]), handle(got[1])))
	three.send("a", group("g")) // still a duplicate
	three.requireEmpty()
}

func TestLongPollsReturnAtShutdown(t *testing.T) {
	t.Parallel()
	node, e := start(t)
	q := user{t, e.viaJSON()}.create(nil)
	polled := longPoll(t, e, q)
	node.Stop(t)
	require.Equal(t, http.StatusOK, <-polled)
	require.NotRegexp(t, "cut off|did not finish before the shutdown|still unknown at shutdown", node.Output())
	require.NotContains(t, node.Output(), e.pair.SecretAccessKey)
}
