// Request and reply with one closed loop for every system, so that their figures are comparable.
//
//	messages worker                  answers with the payload, beside $PARTI_ADDRESS
//	messages responder URL NUMBER    does the same on a subject of NATS, until its input ends
//	messages WAY ADDRESS IN_FLIGHT BYTES OWNERS SECONDS
//
// The last form prints its figures as JSON. WAY is module, unary or nats.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/parti-dev/parti/sdk/go-worker/worker"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"

	"bench/raw"
)

const (
	partitions = 64
	timeout    = 30 * time.Second
)

// sender sends the payload to the owner of a partition, and returns the reply.
type sender func(partition int, payload []byte) []byte

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func moduleSender(address string, _ int) sender {
	client := must(worker.NewClient(address))
	return func(partition int, payload []byte) []byte {
		return must(client.Send(context.Background(), worker.Outgoing{Partition: &partition, Data: payload})).Data
	}
}

func unarySender(address string, _ int) sender {
	client := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	return func(partition int, payload []byte) (reply []byte) {
		request := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), uint64(partition))
		request = protowire.AppendBytes(protowire.AppendTag(request, 3, protowire.BytesType), payload)
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		must(0, client.Invoke(ctx, "/parti.v1.Router/Send", &request, &reply, grpc.ForceCodec(raw.Codec{})))
		return reply
	}
}

func natsSender(url string, responders int) sender {
	conn := must(nats.Connect(url))
	return func(partition int, payload []byte) []byte {
		return must(conn.Request(strconv.Itoa(partition%responders), payload, timeout)).Data
	}
}

func respond(url, subject string) {
	conn := must(nats.Connect(url))
	must(conn.Subscribe(subject, func(message *nats.Msg) { must(0, message.Respond(message.Data)) }))
	must(0, conn.Flush())
	fmt.Println("ready")
	must(io.Copy(io.Discard, os.Stdin))
}

// call returns the milliseconds of each request of one closed loop, which makes at least one.
func call(send sender, payload []byte, number int, end time.Time) (took []float64) {
	for sent := time.Now(); took == nil || sent.Before(end); number++ {
		if reply := send(number%partitions, payload); len(reply) < len(payload) {
			log.Fatalf("not an echo: %.100q", reply)
		}
		after := time.Now()
		took = append(took, after.Sub(sent).Seconds()*1000)
		sent = after
	}
	return took
}

func measure(send sender, payload []byte, callers int, length time.Duration) map[string]float64 {
	took := make([][]float64, callers)
	begun := time.Now()
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() { took[caller] = call(send, payload, caller, begun.Add(length)) })
	}
	running.Wait()
	seconds := time.Since(begun).Seconds()
	all := slices.Concat(took...)
	slices.Sort(all)
	return map[string]float64{
		"per_second": float64(len(all)) / seconds,
		"p50_ms":     all[len(all)/2],
		"p99_ms":     all[len(all)*99/100],
	}
}

func main() {
	switch mode := os.Args[1]; mode {
	case "worker":
		echo := func(_ context.Context, m *worker.Message) ([]byte, error) { return m.Data, nil }
		w := worker.Worker{Handle: echo, Credits: 4096}
		must(0, w.Run())
	case "responder":
		respond(os.Args[2], os.Args[3])
	default:
		number := func(at int) int { return must(strconv.Atoi(os.Args[at])) }
		ways := map[string]func(string, int) sender{"module": moduleSender, "unary": unarySender, "nats": natsSender}
		send, payload := ways[mode](os.Args[2], number(5)), bytes.Repeat([]byte("x"), number(4))
		length := must(time.ParseDuration(os.Args[6] + "s"))
		measure(send, payload, number(3), length/5) // opens the connections, and grows the buffers
		must(0, json.NewEncoder(os.Stdout).Encode(measure(send, payload, number(3), length)))
	}
}
