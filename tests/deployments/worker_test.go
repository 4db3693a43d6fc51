package deployments

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"testing"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// workerVariable makes the test binary run the Go worker instead of the tests.
const workerVariable = "DEPLOYMENT_WORKER"

func TestMain(m *testing.M) {
	if os.Getenv(workerVariable) == "" {
		os.Exit(process.Main(m))
	}
	if err := work(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// work handles jobs until SIGTERM. A job has three steps, and prints its body after each progress report. The job "long" continues
// until its handler is canceled, unless LAST is set. Only a job that has performed all its steps gets a result.
func work() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	client, err := flotilla.New(flotilla.Config{URL: os.Getenv("FLOTILLA_API_URL"), APIKey: os.Getenv("FLOTILLA_API_KEY")})
	if err != nil {
		return err
	}
	defer client.Close()
	return client.Namespace("default").Queue("jobs").Consume(ctx, func(ctx context.Context, m *flotilla.Message) error {
		endless := string(m.Body) == "long" && os.Getenv("LAST") == ""
		for step := 0; step < 3 || endless; step++ {
			if err := m.ReportProgress(ctx, []byte(strconv.Itoa(step))); err != nil {
				return err
			}
			fmt.Println(string(m.Body))
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(30 * time.Millisecond):
			}
		}
		return m.SetResult([]byte("whole"))
	}, &flotilla.ConsumeOptions{Grace: 10 * time.Millisecond})
}
