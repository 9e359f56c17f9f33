package worker_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
	"github.com/parti-dev/parti/sdk/go-worker/workertest"
)

// inSandbox serves a worker without a cluster. A program calls w.Run() instead.
func inSandbox(w worker.Worker) *workertest.Sandbox {
	sandbox := workertest.NewSandbox(4)
	if err := sandbox.Serve(w); err != nil {
		log.Fatal(err)
	}
	return sandbox
}

func ExampleWorker() {
	sandbox := inSandbox(worker.Worker{Handle: func(ctx context.Context, m *worker.Message) ([]byte, error) {
		return []byte("hello, " + m.Key), nil
	}})
	defer sandbox.Close()

	reply, err := sandbox.Client.Send(context.Background(), worker.Outgoing{Key: "alice"})
	fmt.Println(string(reply.Data), err)
	// Output: hello, alice <nil>
}

func ExampleClient_Send() {
	sandbox := inSandbox(worker.Worker{Handle: func(ctx context.Context, m *worker.Message) ([]byte, error) {
		return nil, errors.New("sold out")
	}})
	defer sandbox.Close()

	switch _, err := sandbox.Client.Send(context.Background(), worker.Outgoing{Key: "apple"}); {
	case errors.Is(err, worker.ErrNotExecuted):
		fmt.Println("it did not run")
	case errors.Is(err, worker.ErrUnknownOutcome):
		fmt.Println("it may have run")
	case errors.Is(err, worker.ErrHandlerFailed):
		fmt.Println(err)
	}
	// Output: parti: HANDLER_FAILED (executed: YES): sold out
}

func ExampleMessage_Write() {
	sandbox := inSandbox(worker.Worker{Handle: func(ctx context.Context, m *worker.Message) ([]byte, error) {
		for word := range strings.FieldsSeq(string(m.Data)) {
			if _, err := fmt.Fprint(m, word); err != nil {
				return nil, err
			}
		}
		return nil, nil
	}})
	defer sandbox.Close()

	for chunk, err := range sandbox.Client.Stream(context.Background(), worker.Outgoing{Key: "a", Data: []byte("one two")}) {
		fmt.Println(string(chunk), err)
	}
	// Output:
	// one <nil>
	// two <nil>
}

func ExampleWorker_Each() {
	running := make(chan string)
	var w worker.Worker
	w.Each("tenants", func(ctx context.Context, item worker.Item) error {
		running <- item.Name
		<-ctx.Done()
		return nil
	})
	sandbox := inSandbox(w)
	defer sandbox.Close()

	err := sandbox.Client.Items("tenants").Add(context.Background(), worker.ItemSpec{Name: "acme"})
	fmt.Println(<-running, err)
	// Output: acme <nil>
}
