// Runs one of grpc-go's interoperability cases against a server: interop_go ADDRESS CASE.
//
// grpc-go's own client program links xDS and cloud credentials, and takes minutes to build.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	testing "google.golang.org/grpc/interop/grpc_testing"
)

type testCase func(context.Context, testing.TestServiceClient, ...grpc.CallOption)

var cases = map[string]testCase{
	"empty_unary":                 interop.DoEmptyUnaryCall,
	"large_unary":                 interop.DoLargeUnaryCall,
	"client_streaming":            interop.DoClientStreaming,
	"server_streaming":            interop.DoServerStreaming,
	"ping_pong":                   interop.DoPingPong,
	"empty_stream":                interop.DoEmptyStream,
	"timeout_on_sleeping_server":  interop.DoTimeoutOnSleepingServer,
	"cancel_after_begin":          interop.DoCancelAfterBegin,
	"cancel_after_first_response": interop.DoCancelAfterFirstResponse,
	"status_code_and_message":     interop.DoStatusCodeAndMessage,
	"custom_metadata":             interop.DoCustomMetadata,
	"special_status_message":      interop.DoSpecialStatusMessage,
}

func dial() *grpc.ClientConn {
	plain := grpc.WithTransportCredentials(insecure.NewCredentials())
	connection, err := grpc.NewClient("passthrough:///"+os.Args[1], plain, grpc.WithNoProxy())
	if err != nil {
		log.Fatal(err)
	}
	return connection
}

// soak makes large unary calls, each on the connection that `channel` returns. None may fail.
func soak(ctx context.Context, channel func() (*grpc.ClientConn, func())) {
	interop.DoSoakTest(ctx, interop.SoakTestConfig{
		RequestSize: 271828, ResponseSize: 314159, Iterations: 40, NumWorkers: 4,
		PerIterationMaxAcceptableLatency: time.Minute, OverallTimeout: time.Minute,
		ServerAddr: os.Args[1], ChannelForTest: channel,
	})
}

func main() {
	connection := dial()
	defer connection.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	switch name := os.Args[2]; name {
	case "unimplemented_method":
		interop.DoUnimplementedMethod(ctx, connection)
	case "unimplemented_service":
		interop.DoUnimplementedService(ctx, testing.NewUnimplementedServiceClient(connection))
	case "rpc_soak":
		soak(ctx, func() (*grpc.ClientConn, func()) { return connection, func() {} })
	case "channel_soak":
		soak(ctx, func() (*grpc.ClientConn, func()) {
			fresh := dial()
			return fresh, func() { fresh.Close() }
		})
	default:
		cases[name](ctx, testing.NewTestServiceClient(connection))
	}
}
