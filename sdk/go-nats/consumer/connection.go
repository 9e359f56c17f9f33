package consumer

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	deadServerWaitMax = 30 * time.Second // pings that need longer to find a dead server get a warning
	resubscribeEvery  = 10 * time.Second
)

var (
	warned       sync.Map     // the warnings that this process has logged
	resubscribed atomic.Int64 // when resubscribe has last reconnected, in Unix nanoseconds
)

// warnOfOptions logs, once for each process, the options that keep a connection from recovering.
// The connection is the application's, so the consumer does not change them.
func warnOfOptions(options *nats.Options) {
	warn := func(problem, remedy string) {
		if _, done := warned.LoadOrStore(problem, true); !done {
			slog.Warn("parti: the consumer's connection to NATS "+problem, "remedy", remedy)
		}
	}
	wait := options.PingInterval * time.Duration(options.MaxPingsOut+1)
	if wait <= 0 || wait > deadServerWaitMax {
		warn("stays long at a server whose node has died", "connect with nats.PingInterval(5*time.Second)")
	}
	if !options.AllowReconnect || options.MaxReconnect >= 0 {
		warn("closes for good in an outage", "connect with nats.MaxReconnects(-1), and without nats.NoReconnect()")
	}
	if !options.IgnoreAuthErrorAbort {
		warn("closes for good after two refused logins", "connect with nats.IgnoreAuthErrorAbort()")
	}
}

func disconnected(conn *nats.Conn) error {
	return fmt.Errorf("%w (%v)", nats.ErrDisconnected, conn.Status())
}

// resubscribe reconnects if the server has denied the subscription to the connection's replies, and
// adds that denial to a failure. The library subscribes only once, so a permission that is granted
// later would have no effect.
func resubscribe(conn *nats.Conn, failure error) error {
	denial := conn.LastError()
	inbox, _, _ := strings.Cut(conn.NewInbox(), ".")
	if !errors.Is(denial, nats.ErrPermissionViolation) || !strings.Contains(denial.Error(), `Subscription to "`+inbox+".") {
		return failure
	}
	last, now := resubscribed.Load(), time.Now()
	if conn.Opts.AllowReconnect && now.Sub(time.Unix(0, last)).Abs() >= resubscribeEvery &&
		resubscribed.CompareAndSwap(last, now.UnixNano()) {
		_ = conn.ForceReconnect() // it fails only for a closed connection
	}
	return fmt.Errorf("%w: %w", failure, denial)
}
