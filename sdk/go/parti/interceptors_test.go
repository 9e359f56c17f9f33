package parti_test

// Timeouts and logs of interceptors. The project's tests/sdks/interceptors has the common rules.

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/parti-dev/parti/sdk/go/parti"
)

type userKey struct{}

// failureLog keeps the user in the context of each logged error.
type failureLog struct {
	slog.Handler
	users []any
}

func (l *failureLog) Handle(ctx context.Context, record slog.Record) error {
	if record.Message == "parti: a method failed" {
		l.users = append(l.users, ctx.Value(userKey{}))
	}
	return nil
}

func captureFailures(t *testing.T) *failureLog {
	former, writer, flags := slog.Default(), log.Writer(), log.Flags()
	t.Cleanup(func() { slog.SetDefault(former); log.SetOutput(writer); log.SetFlags(flags) })
	captured := &failureLog{Handler: former.Handler()}
	slog.SetDefault(slog.New(captured))
	return captured
}

// failingHandler serves the turn `fail`, which fails as its argument says.
func failingHandler(interceptor parti.Interceptor) http.Handler {
	kind := parti.NewKind[struct{}]("Gauge")
	parti.NewTurn(kind, "fail", func(t *parti.Turn[struct{}], how string) (parti.None, error) {
		switch how {
		case "panic":
			panic(how)
		case "other panic":
			panic(how)
		case "type":
			return parti.None{}, fmt.Errorf("wrapped: %w", timeoutError{})
		case "wait":
			<-t.Context().Done()
			return parti.None{}, errors.New("the driver has stopped")
		}
		return parti.None{}, fmt.Errorf("wrapped: %w", errors.New(how))
	})
	return hosted(parti.Intercepted([]parti.AnyKind{kind}, interceptor)...)
}

type timeoutError struct{}

func (timeoutError) Error() string { return "timeout" }

func failWith(ctx context.Context, handler http.Handler, how string, timeoutMs int) {
	body := strings.NewReader(line(1, "fail", fmt.Sprintf("[%q]", how), "null", timeoutMs))
	handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "POST", "/parti/turns", body))
}

func TestEachDifferentFailureIsLoggedOnceInTheContextOfItsInterceptors(t *testing.T) {
	logged, user := captureFailures(t), ""
	handler := failingHandler(func(ctx context.Context, _ parti.Invocation, next func(context.Context) error) error {
		return next(context.WithValue(ctx, userKey{}, user))
	})
	for _, user = range []string{"frequent", "again", "type", "type", "panic", "panic", "other panic"} {
		failWith(t.Context(), handler, user, 600_000)
	}
	if wanted := []any{"frequent", "type", "panic", "other panic"}; !slices.Equal(logged.users, wanted) {
		t.Fatal(logged.users)
	}
}

func TestOnlyATurnThatIsOutOfTimeGivesItsInterceptorsATimeout(t *testing.T) {
	for timeoutMs, isTimeout := range map[int]bool{20: true, 600_000: false} {
		captureFailures(t)
		ctx, hangUp := context.WithCancel(t.Context())
		seen := make(chan error)
		handler := failingHandler(func(ctx context.Context, _ parti.Invocation, next func(context.Context) error) error {
			if !isTimeout {
				hangUp()
			}
			seen <- next(ctx)
			return nil
		})
		go failWith(ctx, handler, "wait", timeoutMs)
		if err := <-seen; err == nil || errors.Is(err, context.DeadlineExceeded) != isTimeout {
			t.Error(timeoutMs, err)
		}
		hangUp()
	}
}
