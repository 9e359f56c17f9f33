package worker

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

// dial returns a connection to the sidecar, which is made at the first call.
func dial(address string) (*grpc.ClientConn, error) {
	target, err := targetOf(cmp.Or(strings.TrimSpace(address), strings.TrimSpace(os.Getenv("PARTI_ADDRESS"))))
	if err != nil {
		return nil, invalid(err)
	}
	if _, err := grpcOnly(); err != nil {
		return nil, invalid(fmt.Errorf("PARTI_GRPC_ONLY must be 1 or 0: %w", err))
	}
	soon := grpcbackoff.Config{BaseDelay: reconnectPause, Multiplier: 2, Jitter: 0.2, MaxDelay: reconnectPauseMax}
	conn, err := grpc.NewClient(target,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: soon, MinConnectTimeout: 500 * time.Millisecond}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingAfter, Timeout: pingTimeout}),
		// With fixed windows, gRPC does not follow each frame with a ping to measure the link.
		grpc.WithStaticStreamWindowSize(grpcWindowBytes),
		grpc.WithStaticConnWindowSize(grpcBytesMax),
		grpc.WithReadBufferSize(grpcBufferBytes),
		grpc.WithWriteBufferSize(grpcBufferBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(grpcBytesMax), grpc.WaitForReady(true)))
	if err != nil {
		return nil, invalid(err)
	}
	return conn, nil
}

var hostAndPort = regexp.MustCompile(`^(?:(\d+)|(?:([\w.-]+)|\[([\w:.%]+)\])?(?::(\d+))?)$`)

// targetOf converts the forms of an address in docs/reference/python.md to a target of gRPC.
func targetOf(address string) (string, error) {
	if strings.HasPrefix(address, "unix:") {
		return address, nil
	}
	if parts := hostAndPort.FindStringSubmatch(strings.TrimSuffix(strings.TrimPrefix(address, "http://"), "/")); parts != nil {
		host, port := cmp.Or(parts[2], parts[3], "127.0.0.1"), cmp.Or(parts[1], parts[4], "5100")
		if number, err := strconv.ParseUint(port, 10, 16); err == nil && number > 0 {
			return "passthrough:///" + net.JoinHostPort(host, port), nil
		}
	}
	return "", fmt.Errorf("%q, from the argument or PARTI_ADDRESS, is no address: write HOST:PORT or unix:PATH", address)
}

// awaitWelcome runs open, which opens a stream and reads its welcome. If that takes too long, it
// cancels the stream's context.
func awaitWelcome(conn *grpc.ClientConn, cancel func(), open func() (*pb.Welcome, error)) (*pb.Welcome, *failure) {
	late := time.AfterFunc(welcomeTimeout, cancel)
	welcome, err := open()
	switch {
	case !late.Stop():
		address := strings.TrimPrefix(conn.Target(), "passthrough:///")
		return nil, notExecuted(pb.Reason_REASON_NOT_READY, "no sidecar answered at %s within %v", address, welcomeTimeout)
	case err != nil:
		return nil, fromStatus(err)
	case welcome == nil:
		return nil, malformed("a first frame without a welcome")
	case welcome.ProtocolVersion != protocolVersion:
		return nil, notExecuted(pb.Reason_REASON_PROTOCOL_VERSION,
			"the sidecar speaks protocol version %d, this module version %d: upgrade the older of the two",
			welcome.ProtocolVersion, protocolVersion)
	}
	return welcome, nil
}

// backoff yields jittered pauses that double from first to longest.
type backoff struct {
	first, longest time.Duration
	failures       int
	since          time.Time // when the current stream was established, or zero
	logged         string    // the kind of error that retry has logged last
}

func reconnects() backoff { return backoff{first: reconnectPause, longest: reconnectPauseMax} }

func (b *backoff) next() time.Duration {
	pause := min(b.first<<min(b.failures, 20), b.longest)
	b.failures++
	return pause + rand.N(pause/4)
}

// established notes that a stream works. If it lasts, the next retry begins with the first pause.
func (b *backoff) established() {
	if b.since.IsZero() {
		b.since = time.Now()
	}
}

// retry logs each new kind of failure and some repeats, pauses, and reports whether ctx is still alive.
func (b *backoff) retry(ctx context.Context, log *slog.Logger, what string, err error) bool {
	if !b.since.IsZero() && time.Since(b.since) >= stableAfter {
		b.failures = 0
	}
	b.since = time.Time{}
	kind := kindOf(fmt.Sprint(err))
	if ctx.Err() == nil && (b.failures%failuresPerLog == 0 || kind != b.logged) {
		b.logged = kind
		log.Warn(what, "error", err, "attempt", b.failures+1)
	}
	return sleep(ctx, b.next())
}

// sleep pauses, and reports whether ctx is still alive.
func sleep(ctx context.Context, pause time.Duration) bool {
	select {
	case <-time.After(pause):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// notify wakes the goroutine that waits on a channel with a buffer of one.
func notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// element returns an element of a frame's parallel array. An empty array means the zero value.
func element[T any](array []T, position int) (value T) {
	if len(array) > 0 {
		value = array[position]
	}
	return value
}

// areParallel reports whether each length is count or 0.
func areParallel(count int, lengths ...int) bool {
	for _, length := range lengths {
		if length != 0 && length != count {
			return false
		}
	}
	return true
}
