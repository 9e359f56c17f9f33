// The Go application of test_rules.py, which describes it.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"log"
	"math"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type (
	state struct{ N float64 }
	next  = func(context.Context) error
	mark  struct{}
)

var (
	mutex sync.Mutex
	seen  = map[string][]string{}
	no    = parti.NewEntityError("No")
	box   = parti.NewKind[state]("Box")
	add   = parti.DeclareTurn[string, float64](box, "add")
	look  = parti.NewShared(box, "look", shared)

	follow = parti.NewWatch(box, "follow", shared)
	chunks = parti.NewStream(box, "chunks", func(t *parti.Turn[state], then string, send func(float64) error) error {
		t.State.N++
		if err := send(t.State.N); err != nil {
			return err
		}
		_, err := act(t.Context(), t.Key, then, 0)
		return err
	})
	read = parti.NewShared(box, "read", func(s *parti.Shared[state], _ string) (json.RawMessage, error) {
		mutex.Lock()
		defer mutex.Unlock()
		return json.Marshal([]any{s.State.N, append([]string{}, seen[s.Key]...)})
	})
)

func note(key, text string) {
	mutex.Lock()
	defer mutex.Unlock()
	seen[key] = append(seen[key], text)
}

func act(ctx context.Context, key, then string, n float64) (float64, error) {
	note(key, "method")
	switch {
	case ctx.Value(mark{}) == nil:
		return 0, errors.New("the method lacks the interceptors' context")
	case then == "bug":
		return 0, errors.New("bug")
	case then == "panic":
		panic("bug")
	case then == "no":
		return 0, no
	case then == "hang":
		<-ctx.Done()
		return 0, ctx.Err()
	case then == "unsendable":
		return math.NaN(), nil
	}
	return n, nil
}

func shared(s *parti.Shared[state], then string) (float64, error) {
	return act(s.Context(), s.Key, then, s.State.N)
}

func nameOf(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, no):
		return "No"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	case errors.Is(err, context.Canceled):
		return "Cancelled"
	}
	if text := strings.TrimPrefix(err.Error(), "panic: "); text == "bug" || text == "own" {
		return text
	}
	return "other"
}

func noting(name string) parti.Interceptor {
	return func(ctx context.Context, call parti.Invocation, next next) error {
		if call.Method == "read" {
			return next(ctx)
		}
		text := name
		if name == "outer" {
			text += " " + call.Kind + "." + call.Method + " " + map[bool]string{true: "due", false: call.Headers["how"]}[call.Due]
		}
		note(call.Key, text)
		err := next(context.WithValue(ctx, mark{}, true))
		note(call.Key, name+": "+nameOf(err))
		return err
	}
}

func misbehave(ctx context.Context, call parti.Invocation, next next) error {
	own := errors.New("own")
	switch cmp.Or(call.Headers["how"], strings.Split(call.Key, "-")[0]) {
	case "refuses":
		return no
	case "fails":
		return own
	case "panics":
		panic("own")
	case "forgets":
		return nil
	case "hangs":
		<-ctx.Done()
	case "unlinks":
		return next(context.Background())
	case "repeats":
		_ = next(ctx)
	case "swallows":
		_ = next(ctx)
		return nil
	case "replaces", "fails_after":
		_ = next(ctx)
		return own
	case "excuses", "refuses_after":
		_ = next(ctx)
		return no
	}
	return next(ctx)
}

type request struct {
	Method, Key, Then, ID, How string
	Chunks, Advance            int
}

func answer(sandbox *parti.Sandbox, r request) (any, error) {
	ctx, id, how := context.Background(), parti.WithID(r.ID), parti.WithHeaders(map[string]string{"how": r.How})
	var stream iter.Seq2[float64, error]
	switch r.Method {
	case "add":
		return add.Call(ctx, sandbox, r.Key, r.Then, id, how)
	case "look":
		return look.Call(ctx, sandbox, r.Key, r.Then, id, how)
	case "read":
		return read.Call(ctx, sandbox, r.Key, r.Then, id, how)
	case "chunks":
		stream = chunks.Call(ctx, sandbox, r.Key, r.Then, id, how)
	case "follow":
		stream = follow.Call(ctx, sandbox, r.Key, r.Then, id, how)
	default:
		_ = sandbox.Advance(time.Duration(r.Advance) * time.Second)
		return nil, nil
	}
	var got []float64
	for chunk, err := range stream {
		if got = append(got, chunk); err != nil || len(got) == r.Chunks {
			return got, err
		}
	}
	return got, nil
}

func main() {
	add.Define(func(t *parti.Turn[state], then string) (float64, error) {
		t.State.N++
		if verb, rest, _ := strings.Cut(then, " "); verb == "tell" {
			add.Tell(t, t.Key+"!", rest)
		} else if verb == "remind" {
			add.Remind(t, rest, parti.Schedule{After: 10 * time.Millisecond})
		}
		return act(t.Context(), t.Key, then, t.State.N)
	})
	kinds := parti.Intercepted(parti.Intercepted([]parti.AnyKind{box}, misbehave, noting("inner")), noting("outer"))
	if os.Args[1] != "sandbox" {
		log.Fatal(parti.Serve(kinds...))
	}
	sandbox, input := parti.NewSandbox(kinds...), json.NewDecoder(os.Stdin)
	for r := (request{}); input.Decode(&r) == nil; r = (request{}) {
		ok, err := answer(sandbox, r)
		reply := map[string]any{"ok": ok}
		if failure := (*parti.Error)(nil); errors.As(err, &failure) {
			reply = map[string]any{"reason": failure.Reason, "message": failure.Error()}
		} else if err != nil {
			reply = map[string]any{"error": nameOf(err)}
		}
		_ = json.NewEncoder(os.Stdout).Encode(reply)
	}
}
