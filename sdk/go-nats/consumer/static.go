package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/parti-dev/parti/sdk/go-nats/subjects"
)

const (
	finishWait      = 10 * time.Second // for the messages that a stopping reader has already received
	logEvery        = time.Second
	firstPause      = 100 * time.Millisecond
	longestPause    = 30 * time.Second
	waitingMax      = 100_000 // NATS does not wait for a subscriber, so these must hold a burst
	waitingBytesMax = 64 << 20
)

var (
	wholeNumber = regexp.MustCompile(`^([0-9]+)$`)
	podOrdinal  = regexp.MustCompile(`^[^.]*-([0-9]+)(\.|$)`)
)

// Ordinal returns $PARTITION_INDEX, or else the number that ends the name of a StatefulSet's pod.
// It fails if there is none, or if it is not below the number of partitions.
func Ordinal(partitions int) (int, error) {
	index := strings.TrimSpace(os.Getenv("PARTITION_INDEX"))
	origin, found := "PARTITION_INDEX="+index, wholeNumber.FindStringSubmatch(index)
	if index == "" {
		host := os.Getenv("HOSTNAME")
		if host == "" {
			host, _ = os.Hostname() // an empty name is reported below
		}
		origin, found = fmt.Sprintf("the host name %q", host), podOrdinal.FindStringSubmatch(host)
	}
	if found == nil {
		return 0, fmt.Errorf("%s has no ordinal: use a StatefulSet, or set PARTITION_INDEX to a number", origin)
	}
	ordinal, err := strconv.Atoi(found[1])
	if err != nil || ordinal >= partitions {
		return 0, fmt.Errorf("%s has the ordinal %s, but the last partition is %d: run %d replicas of a StatefulSet",
			origin, found[1], partitions-1, partitions)
	}
	return ordinal, nil
}

// SubscribeStatic calls handle for each message of core NATS in the partition of this pod's
// [Ordinal], in order. It needs no sidecar, so nothing fails over and nothing fences. Delivery is at
// most once, and errors of the handler are only logged.
//
// When ctx ends, it finishes the messages that have arrived, for up to 10 s, and returns nil.
// Connect as for [Run].
func SubscribeStatic(ctx context.Context, conn *nats.Conn, template *subjects.Template, handle func(context.Context, *nats.Msg) error) error {
	partition, err := Ordinal(template.Partitions())
	if err != nil {
		return err
	}
	warnOfOptions(&conn.Opts)
	handling, cancel := outlasting(ctx)
	defer cancel(nil)
	failures, closed := failureLog{subject: template.Filter(partition)}, make(chan struct{})
	subscription, err := conn.Subscribe(failures.subject, func(message *nats.Msg) {
		if err := handle(handling, message); err != nil {
			failures.add(err)
		}
	})
	if err != nil {
		return err
	}
	defer subscription.Unsubscribe()
	subscription.SetClosedHandler(func(string) { close(closed) })
	if err := subscription.SetPendingLimits(waitingMax, waitingBytesMax); err != nil {
		return err // the connection has closed
	}
	stopping, reported := ctx.Done(), 0
	for ticks := time.Tick(logEvery); ; {
		select {
		case <-stopping:
			stopping, _ = nil, subscription.Drain() // it fails only if the subscription has closed
		case <-closed:
			if ctx.Err() == nil {
				return disconnected(conn)
			}
			return nil
		case <-handling.Done():
			return nil
		case <-ticks:
		}
		if dropped, _ := subscription.Dropped(); dropped > reported {
			slog.Error("parti: messages were dropped, because too many were waiting for the handler",
				"subject", failures.subject, "count", dropped-reported, "remedy", "use more partitions, or a stream")
			reported = dropped
		}
	}
}

// RunStatic is like [Run] for the partition of this pod's [Ordinal] in an existing stream. It needs
// no sidecar, so nothing fails over and nothing fences. It creates or continues the consumer with
// the name durable, such as "billing-{{partition}}".
//
// When ctx ends, it finishes the running record, for up to 10 s, and returns nil.
func RunStatic(ctx context.Context, js jetstream.JetStream, template *subjects.Template, stream, durable string, handle Handler) error {
	partition, err := Ordinal(template.Partitions())
	if err != nil {
		return err
	}
	config := Config{Stream: stream, Subject: template.Filter(partition), Durable: subjects.Numbered(durable, partition)}
	consumer, err := newDurable(js, config, "")
	if err != nil {
		return err
	}
	consumer.former = template.OneTokenFilter(partition)
	ctx, refuse := context.WithCancelCause(ctx)
	defer refuse(nil)
	failures := failureLog{subject: config.Subject}
	backOff := func(ctx context.Context, earlierFailures int, err error) {
		if _, isMisfit := errors.AsType[misfit](err); isMisfit {
			refuse(err)
			return
		}
		failures.add(err)
		select {
		case <-ctx.Done():
		case <-time.After(min(firstPause<<min(earlierFailures, 16), longestPause)):
		}
	}
	handling, cancel := outlasting(ctx)
	defer cancel(nil)
	r := reader{durable: consumer, handle: handle, held: func() bool { return true }, backOff: backOff}
	r.readWithRetries(ctx, handling, cancel)
	if cause, isMisfit := errors.AsType[misfit](context.Cause(ctx)); isMisfit {
		return cause
	}
	return nil
}

// outlasting returns the handler's context, which ends finishWait after ctx.
func outlasting(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	handling, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		time.AfterFunc(finishWait, func() { cancel(context.Cause(ctx)) })
	})
	return handling, func(cause error) { stop(); cancel(cause) }
}

// failureLog counts a reader's failures, and logs at most one in each interval.
type failureLog struct {
	subject string
	count   int
	logged  time.Time
}

func (l *failureLog) add(err error) {
	if l.count++; time.Since(l.logged) >= logEvery {
		l.logged = time.Now()
		slog.Error("parti: reading failed", "subject", l.subject, "failures", l.count, "error", err)
	}
}
