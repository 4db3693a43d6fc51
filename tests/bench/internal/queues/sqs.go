package queues

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	sqstypes "github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/redis/go-redis/v9"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
	"github.com/flotillakv/flotilla/tests/process"
)

// A Batcher sends and receives batches of messages on its own queue.
type Batcher struct {
	name string
	send func(ctx context.Context, body string, count int) error
	// pass receives and acknowledges up to count messages. It waits briefly for the first.
	pass func(ctx context.Context, count int) (int, error)
}

// sqsResult is one client's throughput in messages per second, for one batch size.
type sqsResult struct {
	Name      string  `json:"name"`
	Batch     int     `json:"batch"`
	PerSecond float64 `json:"per_second"`
}

// MeasureSQS compares the SQS protocol with the native API on one node, in alternating intervals.
func (b *Scenario) MeasureSQS(ctx context.Context) error {
	address, err := harness.FreeAddress()
	if err != nil {
		return err
	}
	s, client, info, err := b.RunFlotilla(ctx, "sqs", "--listen-sqs", address)
	if err != nil {
		return err
	}
	defer s.Close()
	defer client.Close()
	viaAWS, err := AWSBatcher(ctx, info, "http://"+address, "aws")
	if err != nil {
		return err
	}
	batchers := []Batcher{viaAWS, RPCBatcher(info, "rpc"), sdkBatcher(client.Namespace(info.Namespace).Queue("sdk"))}
	fmt.Fprintf(b.Out, "\nSQS's protocol: messages a second of %d producers and as many consumers\n%-22s %6s %10s %14s\n", queueCallers, "", "batch", "messages", "SQS beside it")
	for _, batch := range []int{10, 1} {
		rates := make([]float64, len(batchers))
		for range b.Opts.Rounds {
			for i, through := range batchers {
				b.Progress.Say("batches of %d through %s", batch, through.name)
				passed, err := PassBatches(ctx, through, queueCallers, batch, queueSlice)
				if err != nil {
					return fmt.Errorf("%s: %w", through.name, err)
				}
				rates[i] += passed.perSecond() / float64(b.Opts.Rounds)
			}
		}
		for i, through := range batchers {
			b.report.SQS = append(b.report.SQS, sqsResult{through.name, batch, rates[i]})
			fmt.Fprintf(b.Out, "%-22s %6d %10s %13.2fx\n", through.name, batch, harness.Thousands(rates[i]), rates[0]/rates[i])
		}
	}
	return nil
}

// PassBatches sends and receives batches for one interval, with pairs of a producer and a consumer. It leaves the queue empty.
func PassBatches(ctx context.Context, through Batcher, pairs, batch int, slice time.Duration) (Passed, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var passed atomic.Int64
	var producers, consumers sync.WaitGroup
	sending, stopSending := context.WithCancel(ctx)
	defer stopSending()
	backlog, body := make(chan struct{}, backlogMax(pairs*batch, slice)), strings.Repeat("m", harness.QueueValueBytes)
	// The last acknowledgement cancels the long polls of the other consumers.
	consuming, stopConsuming := context.WithCancel(ctx)
	defer stopConsuming()
	var allSent atomic.Bool
	stopAfterAll := func() {
		if allSent.Load() && len(backlog) == 0 {
			stopConsuming()
		}
	}
	for range pairs {
		producers.Go(func() {
			for sending.Err() == nil {
				for range batch {
					select {
					case backlog <- struct{}{}:
					case <-ctx.Done():
					}
				}
				if err := through.send(ctx, body, batch); err != nil {
					fail(err)
				}
			}
		})
		consumers.Go(func() {
			for ; consuming.Err() == nil; stopAfterAll() {
				count, err := through.pass(consuming, batch)
				if err != nil {
					if consuming.Err() == nil {
						fail(err)
					}
					return
				}
				for range count {
					<-backlog
				}
				passed.Add(int64(count))
			}
		})
	}
	warm := harness.Wait(ctx, slice/5)
	before, began := passed.Load(), time.Now()
	measured := harness.Wait(ctx, slice)
	result := Passed{int(passed.Load() - before), time.Since(began)}
	stopSending()
	producers.Wait()
	allSent.Store(true)
	stopAfterAll()
	consumers.Wait()
	return result, cmp.Or(context.Cause(ctx), warm, measured)
}

// keepingConnections returns an HTTP client that keeps a connection open for each caller.
func keepingConnections() *http.Client {
	return &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: (queueUnderWay + 1) * queueCallers, DisableCompression: true}}
}

var errMemberRefused = errors.New("a member of a batch was refused")

// AWSBatcher sends and receives through the SQS port, with the AWS SDK.
func AWSBatcher(ctx context.Context, info harness.DevInfo, endpoint, name string) (Batcher, error) {
	key, err := flotillav1connect.NewTenantServiceClient(http.DefaultClient, info.APIURL, connect.WithInterceptors(process.Bearer(info.APIKey))).CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{Aws: true})
	if err != nil {
		return Batcher{}, err
	}
	client := sqs.New(sqs.Options{
		BaseEndpoint: &endpoint, Region: "us-east-1", HTTPClient: keepingConnections(),
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: key.GetAws().GetAccessKeyId(), SecretAccessKey: key.GetAws().GetSecretAccessKey()}, nil
		}),
	})
	queue, err := client.CreateQueue(ctx, &sqs.CreateQueueInput{QueueName: &name})
	if err != nil {
		return Batcher{}, err
	}
	return Batcher{
		name: "AWS's SDK for Go",
		send: func(ctx context.Context, body string, count int) error {
			in := &sqs.SendMessageBatchInput{QueueUrl: queue.QueueUrl}
			for i := range count {
				in.Entries = append(in.Entries, sqstypes.SendMessageBatchRequestEntry{Id: new(strconv.Itoa(i)), MessageBody: &body})
			}
			out, err := client.SendMessageBatch(ctx, in)
			if err == nil && len(out.Failed) > 0 {
				return errMemberRefused
			}
			return err
		},
		pass: func(ctx context.Context, count int) (int, error) {
			got, err := client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{QueueUrl: queue.QueueUrl, MaxNumberOfMessages: int32(count), WaitTimeSeconds: 1})
			if err != nil || len(got.Messages) == 0 {
				return 0, err
			}
			in := &sqs.DeleteMessageBatchInput{QueueUrl: queue.QueueUrl}
			for i, m := range got.Messages {
				in.Entries = append(in.Entries, sqstypes.DeleteMessageBatchRequestEntry{Id: new(strconv.Itoa(i)), ReceiptHandle: m.ReceiptHandle})
			}
			out, err := client.DeleteMessageBatch(ctx, in)
			if err == nil && len(out.Failed) > 0 {
				err = errMemberRefused
			}
			return len(got.Messages), err
		},
	}, nil
}

// RPCBatcher sends and receives directly through QueueService, with one request for each batch.
func RPCBatcher(info harness.DevInfo, queue string) Batcher {
	client := flotillav1connect.NewQueueServiceClient(keepingConnections(), info.APIURL, connect.WithInterceptors(process.Bearer(info.APIKey)))
	return Batcher{
		name: "the API, call by call",
		send: func(ctx context.Context, body string, count int) error {
			req := &flotillav1.SendMessagesRequest{Queue: queue, RequestId: rand.Text()}
			for range count {
				req.Messages = append(req.Messages, &flotillav1.NewMessage{Body: []byte(body)})
			}
			_, err := client.SendMessages(ctx, req)
			return err
		},
		pass: func(ctx context.Context, count int) (int, error) {
			got, err := client.ReceiveMessages(ctx, &flotillav1.ReceiveMessagesRequest{Queue: queue, RequestId: rand.Text(), Limit: uint32(count), Wait: durationpb.New(time.Second)})
			if len(got.GetMessages()) == 0 {
				return 0, err
			}
			req := &flotillav1.AckMessagesRequest{Queue: queue}
			for _, m := range got.GetMessages() {
				req.Receipts = append(req.Receipts, m.GetReceipt())
			}
			_, err = client.AckMessages(ctx, req)
			return len(req.GetReceipts()), err
		},
	}
}

// RedisBatcher sends and receives through a Redis stream, with one round trip for each batch.
func RedisBatcher(ctx context.Context, client *redis.Client, stream string) (Batcher, error) {
	const group = "bench"
	return Batcher{
		name: "go-redis",
		send: func(ctx context.Context, body string, count int) error {
			pipeline := client.Pipeline()
			for range count {
				pipeline.XAdd(ctx, &redis.XAddArgs{Stream: stream, Values: []string{"body", body}})
			}
			_, err := pipeline.Exec(ctx)
			return err
		},
		pass: func(ctx context.Context, count int) (int, error) {
			got, err := client.XReadGroup(ctx, &redis.XReadGroupArgs{
				Group: group, Consumer: group, Streams: []string{stream, ">"}, Count: int64(count), Block: 100 * time.Millisecond,
			}).Result()
			if errors.Is(err, redis.Nil) {
				return 0, nil
			}
			if err != nil {
				return 0, err
			}
			var ids []string
			for _, m := range got[0].Messages {
				ids = append(ids, m.ID)
			}
			pipeline := client.Pipeline()
			pipeline.XAck(ctx, stream, group, ids...)
			pipeline.XDel(ctx, stream, ids...)
			_, err = pipeline.Exec(ctx)
			return len(ids), err
		},
	}, client.XGroupCreateMkStream(ctx, stream, group, "0").Err()
}

// sdkBatcher sends and receives through the Go SDK, which batches concurrent calls.
func sdkBatcher(queue *flotilla.Queue) Batcher {
	return Batcher{
		name: "the Go SDK",
		send: func(ctx context.Context, body string, count int) error {
			messages := make([]flotilla.NewMessage, count)
			for i := range messages {
				messages[i].Body = []byte(body)
			}
			_, err := queue.SendAll(ctx, messages...)
			return err
		},
		pass: func(ctx context.Context, count int) (int, error) {
			got, err := queue.TryReceive(ctx, &flotilla.ReceiveOptions{Max: count})
			if err == nil && len(got) == 0 { // Receive could drop a response that arrives just as its context expires
				err = harness.Wait(ctx, time.Millisecond)
			}
			errs := make([]error, len(got))
			var acking sync.WaitGroup
			for i, m := range got {
				acking.Go(func() { errs[i] = m.Ack(ctx) })
			}
			acking.Wait()
			return len(got), cmp.Or(err, errors.Join(errs...))
		},
	}
}
