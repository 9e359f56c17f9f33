// Load generator and yardsticks of tests/bench/entries.py.
//
//	http-load serve-grpc | serve-http          echoes on $PORT
//	http-load MODE ADDRESS IN_FLIGHT SECONDS   prints messages a second
//
// The modes are grpc (unary calls), deadline (the same with a deadline per call), stream (one
// message per frame of SendStream), http and many.
// Any failed message, or a reply that is not the payload, ends it with an error.
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"

	"bench/raw"
)

const keys, batch, byKey = 10000, 64, 1<<32 - 1

var payload = bytes.Repeat([]byte("x"), 256)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func serveGrpc(listener net.Listener) error {
	echo := func(_ any, _ context.Context, read func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		var request []byte
		return &request, read(&request)
	}
	server := grpc.NewServer(grpc.ForceServerCodec(raw.Codec{}))
	methods := []grpc.MethodDesc{{MethodName: "Send", Handler: echo}}
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "parti.v1.Router", Methods: methods}, nil)
	return server.Serve(listener)
}

func serveHttp(listener net.Listener) error {
	return http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Write(must(io.ReadAll(r.Body)))
	}))
}

func grpcSender(address string, deadline bool) func(string) []byte {
	client := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	return func(key string) (reply []byte) {
		request := protowire.AppendString(protowire.AppendTag(nil, 2, protowire.BytesType), key)
		request = protowire.AppendBytes(protowire.AppendTag(request, 3, protowire.BytesType), payload)
		ctx := context.Background()
		if deadline {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, 30*time.Second)
			defer cancel()
		}
		must(0, client.Invoke(ctx, "/parti.v1.Router/Send", &request, &reply, grpc.ForceCodec(raw.Codec{})))
		return reply
	}
}

// results returns the ids and payloads of a ResultFrame.
func results(frame []byte) (ids []uint64, payloads [][]byte) {
	for len(frame) > 0 {
		number, _, tagLength := protowire.ConsumeTag(frame)
		value, length := protowire.ConsumeBytes(frame[tagLength:])
		if length < 0 || number == 4 || number == 6 {
			log.Fatalf("not a result: %q", frame)
		}
		frame = frame[tagLength+length:]
		for number == 1 && len(value) > 0 {
			id, idLength := protowire.ConsumeVarint(value)
			ids, value = append(ids, id), value[idLength:]
		}
		if number == 3 {
			payloads = append(payloads, value)
		}
	}
	return ids, payloads
}

func streamSender(address string) func(string) []byte {
	client := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	both := grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream := must(client.NewStream(context.Background(), &both, "/parti.v1.Router/SendStream", grpc.ForceCodec(raw.Codec{})))
	var waiting sync.Map
	go func() {
		for {
			var frame []byte
			must(0, stream.RecvMsg(&frame))
			ids, payloads := results(frame)
			for at, id := range ids {
				reply, _ := waiting.LoadAndDelete(id)
				reply.(chan []byte) <- payloads[at]
			}
		}
	}()
	var lastID atomic.Uint64
	var writing sync.Mutex
	return func(key string) []byte {
		id, reply := lastID.Add(1), make(chan []byte, 1)
		waiting.Store(id, reply)
		frame := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), id)
		frame = protowire.AppendVarint(protowire.AppendTag(frame, 2, protowire.VarintType), byKey)
		frame = protowire.AppendString(protowire.AppendTag(frame, 3, protowire.BytesType), key)
		frame = protowire.AppendBytes(protowire.AppendTag(frame, 4, protowire.BytesType), payload)
		writing.Lock()
		must(0, stream.SendMsg(&frame))
		writing.Unlock()
		return <-reply
	}
}

func httpSender(address string, inFlight int, many bool) func(string) []byte {
	client := http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: inFlight, MaxConnsPerHost: inFlight}}
	return func(key string) []byte {
		path, body := "/v1/send?key="+key, payload
		if many {
			path, body = "/v1/send-many", nil
			for n := range batch {
				body = fmt.Appendf(body, "{\"key\":\"%s-%d\",\"data\":\"%s\"}\n", key, n, payload)
			}
		}
		answer := must(client.Do(must(http.NewRequest("POST", "http://"+address+path, bytes.NewReader(body)))))
		defer answer.Body.Close()
		return must(io.ReadAll(answer.Body))
	}
}

func load(send func(string) []byte, callers, each int, seconds float64) float64 {
	var calls atomic.Int64
	var group sync.WaitGroup
	began := time.Now()
	for range callers {
		group.Go(func() {
			for again := true; again; again = time.Since(began).Seconds() < seconds {
				reply := send("user" + strconv.FormatInt(calls.Add(1)%keys, 10))
				if bytes.Count(reply, payload) != each {
					log.Fatalf("not an echo: %s", reply)
				}
			}
		})
	}
	group.Wait()
	return float64(calls.Load()) * float64(each) / time.Since(began).Seconds()
}

func main() {
	mode := os.Args[1]
	if serve := map[string]func(net.Listener) error{"serve-grpc": serveGrpc, "serve-http": serveHttp}[mode]; serve != nil {
		listener := must(net.Listen("tcp", "127.0.0.1:"+os.Getenv("PORT")))
		fmt.Println(listener.Addr())
		log.Fatal(serve(listener))
	}
	address, callers, each := os.Args[2], must(strconv.Atoi(os.Args[3])), 1
	send := httpSender(address, callers, mode == "many")
	if mode == "grpc" || mode == "deadline" {
		send = grpcSender(address, mode == "deadline")
	} else if mode == "stream" {
		send = streamSender(address)
	} else if mode == "many" {
		callers, each = max(1, callers/batch), batch
	}
	seconds := must(strconv.ParseFloat(os.Args[4], 64))
	load(send, callers, each, seconds/10) // opens the connections
	fmt.Println(load(send, callers, each, seconds))
}
