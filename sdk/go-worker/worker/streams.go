package worker

// This file opens the streams of a worker and of a client, on the cheapest transport there is.

import (
	"context"
	"net"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/grpc"
)

// duplex is a stream of gRPC or a frameStream. One goroutine at a time may send, and one receive.
// If sending fails, Recv returns the cause.
type duplex[Out, In any] interface {
	Send(*Out) error
	CloseSend() error
	Recv() (*In, error)
}

type (
	workerStream = duplex[pb.WorkerFrame, pb.SidecarFrame]
	sendStream   = duplex[pb.SendFrame, pb.ResultFrame]
)

// awaitWork pauses a stream's writer until it is woken, and lets others write meanwhile. Unless
// the next frame is full, the goroutines that are ready then add their parts to it.
func awaitWork(ctx context.Context, wake <-chan struct{}, writing *sync.Mutex, isFull func() bool) {
	writing.Unlock()
	defer writing.Lock()
	select {
	case <-wake:
		if !isFull() {
			runtime.Gosched()
		}
	case <-ctx.Done():
	}
}

// openSendStream opens a client's stream, which lasts until ctx ends.
func openSendStream(ctx context.Context, conn *grpc.ClientConn) (sendStream, error) {
	switch socket, err := dialSocket(ctx, conn); {
	case err != nil:
		return nil, err
	case socket != nil:
		return startFrameStream[pb.SendFrame, pb.ResultFrame](ctx, socket, carriesSends, nil), nil
	}
	return pb.NewRouterClient(conn).SendStream(ctx)
}

// openWorkerStream opens a worker's stream, which lasts until ctx ends. It calls first when the
// sidecar is connected, and sends the result.
func openWorkerStream(ctx context.Context, conn *grpc.ClientConn, first func() *pb.WorkerFrame) (workerStream, error) {
	switch socket, err := dialSocket(ctx, conn); {
	case err != nil:
		return nil, err
	case socket != nil:
		return startFrameStream[pb.WorkerFrame, pb.SidecarFrame](ctx, socket, carriesWorker, first()), nil
	}
	stream, err := pb.NewWorkerClient(conn).Attach(ctx)
	if err == nil {
		_ = stream.Send(first()) // Recv returns the cause of a failure
	}
	return stream, err
}

// dialSocket connects to the sidecar's socket for frame streams, or returns nil if gRPC must do.
// It asks for the name each time, because a restarted sidecar has a new one.
func dialSocket(ctx context.Context, conn *grpc.ClientConn) (net.Conn, error) {
	if only, _ := grpcOnly(); only || runtime.GOOS != "linux" || !isLocal(conn.Target()) { // dial has reported the error
		return nil, nil
	}
	address, err := pb.NewRouterClient(conn).StreamAddress(ctx, &pb.StreamAddressRequest{})
	if err != nil {
		return nil, err
	}
	if address.GetAbstractName() == "" {
		return nil, nil
	}
	socket, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: "@" + address.AbstractName})
	if err != nil {
		return nil, nil // the sidecar is in another network namespace, as behind a forwarded port
	}
	_ = socket.SetWriteBuffer(socketBufferBytes) // a smaller one is only slower
	return socket, nil
}

func grpcOnly() (bool, error) {
	if text := strings.TrimSpace(os.Getenv("PARTI_GRPC_ONLY")); text != "" {
		return strconv.ParseBool(text)
	}
	return false, nil
}

// isLocal reports whether a target is on this machine. Any other may be a proxy, which the streams
// must not bypass.
func isLocal(target string) bool {
	host, _, _ := net.SplitHostPort(strings.TrimPrefix(target, "passthrough:///"))
	return strings.HasPrefix(target, "unix:") || slices.Contains([]string{"127.0.0.1", "::1", "localhost"}, host)
}
