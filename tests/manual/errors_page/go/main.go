// Entities that fail in every way, with the page's recipes. With a port, a web server instead.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/getsentry/sentry-go"
	"github.com/parti-dev/parti/sdk/go/parti"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/trace"
)

type (
	state struct{}
	none  = parti.None
	turn  = parti.Turn[state]
)

// fail returns an error once for each key, and notes that in the key's folder.
func fail(ctx context.Context, key string) error {
	sentry.GetHubFromContext(ctx).AddBreadcrumb(&sentry.Breadcrumb{Category: "test", Message: key}, nil)
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(20 * time.Millisecond):
	}
	folder := filepath.Join(os.Getenv("RAISED"), key)
	if _, err := os.Stat(folder); err == nil {
		return nil
	}
	check(os.MkdirAll(filepath.Join(folder, rand.Text()), 0o700))
	return errors.New("bug")
}

var (
	shop  = parti.NewKind[state]("Shop")
	fails = parti.NewTurn(shop, "turn", func(t *turn, _ none) (none, error) { return none{}, fail(t.Context(), t.Key) })
	_     = parti.NewShared(shop, "shared", func(s *parti.Shared[state], _ none) (none, error) {
		return none{}, fail(s.Context(), s.Key)
	})
	_ = parti.NewStream(shop, "stream", func(t *turn, _ none, send func(int) error) error {
		if err := send(1); err != nil {
			return err
		}
		return fail(t.Context(), t.Key)
	})
	_ = parti.NewTurn(shop, "tells", func(t *turn, _ none) (none, error) {
		fails.Tell(t, "to-"+t.Key, none{})
		return none{}, nil
	})
	_ = parti.NewTurn(shop, "reminds", func(t *turn, _ none) (none, error) {
		fails.Remind(t, none{}, parti.Schedule{After: 300 * time.Millisecond})
		return none{}, nil
	})
	_       = parti.NewTurn(shop, "expected", func(*turn, none) (none, error) { return none{}, parti.NewEntityError("Expected") })
	ship    = parti.NewTurn(shop, "ship", func(*turn, none) (none, error) { return none{}, nil })
	reserve = parti.NewShared(shop, "reserve", func(*parti.Shared[state], none) (none, error) { return none{}, nil })
	order   = parti.NewTurn(shop, "order", func(t *turn, _ none) (none, error) {
		ship.Tell(t, "depot", none{})
		return none{}, nil
	})
	checkout = parti.NewShared(shop, "checkout", func(s *parti.Shared[state], _ none) (none, error) {
		return reserve.Call(s.Context(), s, "stock", none{})
	})
)

func web(w http.ResponseWriter, r *http.Request) {
	ctx, span := otel.Tracer("web").Start(r.Context(), "GET")
	defer span.End()
	client, err := parti.NewClient("")
	check(err)
	if _, err = checkout.Call(ctx, client, "cart", none{}, withTrace(ctx)); err == nil {
		_, err = order.Call(ctx, client, "cart", none{}, withTrace(ctx))
	}
	check(err)
	w.WriteHeader(http.StatusNoContent)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	check(sentry.Init(sentry.ClientOptions{}))
	exporter, err := otlptracehttp.New(context.Background())
	check(err)
	otel.SetTracerProvider(trace.NewTracerProvider(trace.WithBatcher(exporter)))
	if len(os.Args) > 1 {
		check(http.ListenAndServe("127.0.0.1:"+os.Args[1], http.HandlerFunc(web)))
	}
	check(parti.Serve(parti.Intercepted([]parti.AnyKind{shop}, traceMethods, reportErrors)...))
}
