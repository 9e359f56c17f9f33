package worker

// This file catches, counts and logs the failures of application code.

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

// source names the application code that a line of the log is about.
type source struct {
	what      string // such as "an item" or "Open"
	partition int
	epoch     uint64 // 0 for Prepare
	set, item string
	key       string        // of a handler's message
	failing   *failingItems // of an item's set
}

const aHandler = "a handler"

func (e *epoch) source(what string) source {
	return source{what: what, partition: e.partition, epoch: e.number}
}

func (m *Message) source() source {
	return source{what: aHandler, partition: m.caller.partition, epoch: m.Grant.epoch.number, key: m.caller.key}
}

func (s source) String() string {
	switch {
	case s.item != "":
		return fmt.Sprintf("the item %q", s.set+"/"+s.item)
	case s.key != "":
		return fmt.Sprintf("the handler of the key %q", s.key)
	}
	return s.what
}

// pause waits before the next attempt after a failure, and reports an item that keeps failing.
func (s source) pause(ctx context.Context, pauses *backoff) {
	pause := pauses.next()
	if s.failing != nil && ctx.Err() == nil {
		s.failing.note(s.item, pauses.failures, pause)
	}
	sleep(ctx, pause)
}

// with returns the source's attributes for the log, followed by more.
func (s source) with(more ...any) []any {
	args := []any{"partition", s.partition}
	if s.epoch != 0 {
		args = append(args, "epoch", s.epoch)
	}
	if s.item != "" {
		args = append(args, "set", s.set, "item", s.item)
	}
	if s.key != "" {
		args = append(args, "key", s.key)
	}
	return append(args, more...)
}

// report logs and counts the error of application code that ran with ctx. The context's own error
// is no failure. Wrapped, it is still logged, because it may be a last save with the ended context.
func (s *server) report(ctx context.Context, message string, from source, err error) {
	if err == nil || err == ctx.Err() || err == context.Cause(ctx) {
		return
	}
	text := fmt.Sprint(err) // fmt survives an Error method that panics, such as that of a nil pointer
	about, args := topic{level: slog.LevelError, message: message}, from.with("error", text)
	if ctx.Err() != nil {
		args = append(args, "context", context.Cause(ctx).Error())
	}
	if crash, ok := err.(*panicked); ok {
		about.panicked, args = true, append(args, "stack", crash.stack)
		s.Monitor.panics.Add(1)
	}
	switch {
	case stemsFrom(ctx, err):
		about.level, about.message = slog.LevelInfo, "parti: "+from.what+" was interrupted"
	case from.what != aHandler: // pauses and moves pace these, so each source can have its own lines
		about.source = from
		s.Monitor.workFailures.Add(1)
	}
	s.failures.add(about, text, args)
}

// warnOnce logs a mistake in the program or its settings, the first time it is noticed.
func (s *server) warnOnce(message string, args ...any) {
	if _, warned := s.warned.LoadOrStore(message, true); !warned {
		s.Logger.Warn(message, args...)
	}
}

// failureLog logs each kind of error at once, and its repeats as one line at the next flush. A
// frequent error therefore neither floods the log nor hides another one.
type failureLog struct {
	logger *slog.Logger

	mu     sync.Mutex
	topics map[topic]map[string]*repeats // by the kind of error
}

// topic is a group of errors that has up to failureKindsMax kinds. Further ones count as one kind.
type topic struct {
	level    slog.Level
	message  string
	source   source
	panicked bool
}

type repeats struct {
	count int
	last  []any
}

// particulars matches what differs between errors of one kind: quoted text, and words with digits.
var particulars = regexp.MustCompile(`"[^"]*"|[\w-]*\d[\w-]*`)

func kindOf(text string) string { return particulars.ReplaceAllLiteralString(wireText(text), "#") }

func (l *failureLog) add(about topic, text string, args []any) {
	kind := kindOf(text)
	l.mu.Lock()
	kinds := l.topics[about]
	if kinds == nil {
		kinds = map[string]*repeats{}
		l.topics[about] = kinds
	}
	if kinds[kind] == nil && len(kinds) >= failureKindsMax {
		kind = ""
	}
	seen := kinds[kind]
	if seen == nil {
		kinds[kind] = &repeats{}
	} else {
		seen.count, seen.last = seen.count+1, args
	}
	l.mu.Unlock()
	if seen == nil {
		l.logger.Log(context.Background(), about.level, about.message, args...)
	}
}

// flush logs the last repeat of each kind with their number, and forgets all kinds.
func (l *failureLog) flush() {
	l.mu.Lock()
	topics := l.topics
	l.topics = map[topic]map[string]*repeats{}
	l.mu.Unlock()
	for about, kinds := range topics {
		for _, seen := range kinds {
			if seen.count > 0 {
				l.logger.Log(context.Background(), about.level, about.message, slices.Concat(seen.last, []any{"repeats", seen.count})...)
			}
		}
	}
}

func (l *failureLog) flushEvery(ctx context.Context, interval time.Duration) {
	for sleep(ctx, interval) {
		l.flush()
	}
}

// panicked is the error of application code that has panicked or called runtime.Goexit.
type panicked struct {
	value any
	stack string
}

func newPanicked(recovered any) *panicked {
	if recovered == nil {
		recovered = "the goroutine has exited"
	}
	return &panicked{recovered, string(debug.Stack())}
}

func (p *panicked) Error() string { return fmt.Sprint("panic: ", p.value) }

// protect calls application code and returns its panic as an error. The call has a goroutine of its
// own, because runtime.Goexit, as in t.Fatal, cannot be recovered.
func protect(call func() error) (err error) {
	done := make(chan struct{})
	go func() {
		returned := false
		defer func() {
			if !returned {
				err = newPanicked(recover())
			}
			close(done)
		}()
		err, returned = call(), true
	}()
	<-done
	return err
}
