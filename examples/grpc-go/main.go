// A client of Router.SendStream: callers that each wait for their reply share one stream.
// It prints the messages a second and the messages a frame. docs/sdk-authors/protocol.md says how to build it.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"time"

	pb "example/parti/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

const byKey, frameItems = math.MaxUint32, 1024

var (
	callers        = flag.Int("callers", 512, "messages in flight")
	wait           = flag.Duration("wait", time.Millisecond, "for more messages of a frame")
	length         = flag.Duration("for", 3*time.Second, "how long to send")
	frames, echoed atomic.Int64
)

func dial() *grpc.ClientConn {
	soon := backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: 2 * time.Second}
	return must(grpc.NewClient(cmp.Or(os.Getenv("PARTI_ADDRESS"), "127.0.0.1:5100"),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: soon, MinConnectTimeout: 500 * time.Millisecond}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(16<<20), grpc.WaitForReady(true))))
}

// write makes frames of the waiting messages. A caller's number is the id of its message.
func write(stream pb.Router_SendStreamClient, waiting chan uint64) {
	for first := range waiting {
		time.Sleep(*wait)
		frame := &pb.SendFrame{Id: []uint64{first}}
		for len(waiting) > 0 && len(frame.Id) < frameItems {
			frame.Id = append(frame.Id, <-waiting)
		}
		for _, id := range frame.Id {
			frame.Partition = append(frame.Partition, byKey)
			frame.Key = append(frame.Key, fmt.Appendf(nil, "user-%d", id))
			frame.Payload = append(frame.Payload, []byte("hello"))
		}
		frames.Add(1)
		if stream.Send(frame) != nil {
			return // Recv tells why
		}
	}
}

func read(stream pb.Router_SendStreamClient, replies []chan struct{}) {
	for {
		frame := must(stream.Recv())
		for _, failed := range frame.Errors {
			detail := failed.GetDetail()
			log.Fatalf("%v, safe to send again: %v", detail.GetReason(), detail.GetNotExecuted())
		}
		for _, id := range frame.Id {
			replies[id] <- struct{}{}
		}
	}
}

func main() {
	flag.Parse()
	stream := must(pb.NewRouterClient(dial()).SendStream(context.Background()))
	count := min(*callers, int(must(stream.Recv()).Welcome.InFlightMax))
	waiting, replies := make(chan uint64, count), make([]chan struct{}, count)
	var all sync.WaitGroup
	began := time.Now()
	for id := range replies {
		replies[id] = make(chan struct{}, 1)
		all.Go(func() {
			for more := true; more; more = time.Since(began) < *length {
				waiting <- uint64(id)
				<-replies[id]
				echoed.Add(1)
			}
		})
	}
	go write(stream, waiting)
	go read(stream, replies)
	all.Wait()
	total := float64(echoed.Load())
	fmt.Printf("%.0f messages a second, %.1f a frame\n", total/time.Since(began).Seconds(), total/float64(frames.Load()))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
