package worker_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

func eachTenant(run func(context.Context, worker.Item) error) (w worker.Worker) {
	w.Each("tenants", run)
	return w
}

func TestAnItemFollowsItsDataItsPartitionAndTheLease(t *testing.T) {
	seen := newEvents()
	s := serve(t, 4, eachTenant(func(ctx context.Context, item worker.Item) error {
		seen.add("start %s %s in %d", item.Name, item.Data, item.Epoch)
		<-ctx.Done()
		seen.add("end")
		return ctx.Err()
	}))
	tenants := s.Client.Items("tenants")
	check(t, tenants.Add(t.Context(), worker.ItemSpec{Name: "a", Data: []byte("[1, 2]")}))
	seen.expect(t, "start a [1,2] in 1")
	check(t, tenants.Add(t.Context(), worker.ItemSpec{Name: "a", Weight: 5, Data: []byte("[1,2]")}))
	check(t, tenants.Add(t.Context(), worker.ItemSpec{Name: "a", Data: []byte("3")}))
	seen.expect(t, "end", "start a 3 in 1")
	s.ExpireLease()
	seen.expect(t, "end")
	s.RenewLease()
	seen.expect(t, "start a 3 in 1")
	for number, change := range []func() error{func() error { return s.Move("a") }, func() error { return s.Lose("a") }, s.Split} {
		check(t, change())
		seen.expect(t, "end", fmt.Sprintf("start a 3 in %d", number+2))
	}
	check(t, tenants.Remove(t.Context(), "a", "absent"))
	seen.expect(t, "end")
	check(t, s.Stop())
	equal(t, len(seen), 0)
}

func TestAFailedItemRunsAgainAndAFinishedOneDoesNot(t *testing.T) {
	seen := newEvents()
	var calls atomic.Int32
	s := serve(t, 1, eachTenant(func(context.Context, worker.Item) error {
		seen.add("call %d", calls.Add(1))
		switch calls.Load() {
		case 1:
			return errors.New("no broker")
		case 2:
			panic("boom")
		}
		return nil
	}))
	check(t, s.Client.Items("tenants").Add(t.Context(), worker.ItemSpec{Name: "a"}))
	seen.expect(t, "call 1", "call 2", "call 3")
	check(t, s.Stop())
	equal(t, len(seen), 0)
}

func TestManyItemsAreListedAndRunOnceByTheNextWorker(t *testing.T) {
	var specs []worker.ItemSpec
	for number := range 300 {
		specs = append(specs, worker.ItemSpec{Name: fmt.Sprintf("é%03d", number), Weight: number + 1})
	}
	s, seen := serve(t, 8, worker.Worker{Handle: echo}), newEvents()
	check(t, s.Client.Items("tenants").Add(t.Context(), specs...))
	listed, err := s.Client.Items("tenants").List(t.Context())
	check(t, err)
	equal(t, fmt.Sprint(listed), fmt.Sprint(specs))
	check(t, s.Stop())
	check(t, s.Serve(eachTenant(func(_ context.Context, item worker.Item) error { seen <- item.Name; return nil })))
	names := map[string]bool{}
	for range specs {
		names[receive(t, seen)] = true
	}
	equal(t, len(names), len(specs))
}

func TestNothingIsAddedBesideAnInvalidItem(t *testing.T) {
	tenants := serve(t, 1, worker.Worker{Handle: echo}).Client.Items("tenants")
	for _, bad := range []worker.ItemSpec{
		{}, {Name: strings.Repeat("x", 513)}, {Name: "a\n"}, {Name: " a"}, {Name: "a\u200b"}, {Name: "\xff"},
		{Name: "a", Weight: -1}, {Name: "a", Weight: 1_000_001}, {Name: "a", Data: []byte("gold")},
		{Name: "a", Data: []byte("\"\xff\"")}, {Name: "a", Data: fmt.Appendf(nil, "%q", strings.Repeat("x", 12<<10))},
	} {
		fails(t, tenants.Add(t.Context(), worker.ItemSpec{Name: "good"}, bad), worker.ErrNotExecuted, "INVALID_ARGUMENT")
	}
	listed, err := tenants.List(t.Context())
	check(t, err)
	equal(t, len(listed), 0)
}

func TestAnItemLearnsWhyItEndsAndItsLastErrorIsLogged(t *testing.T) {
	seen, causes, log := newEvents(), make(chan error, 9), new(worker.Log)
	w := eachTenant(func(ctx context.Context, _ worker.Item) error {
		seen.add("start")
		<-ctx.Done()
		causes <- context.Cause(ctx)
		return fmt.Errorf("not saved after %v", context.Cause(ctx))
	})
	w.Logger, w.Concurrency = log.Logger(), worker.ByKey
	s := serve(t, 1, w)
	tenants := s.Client.Items("tenants")
	check(t, tenants.Add(t.Context(), worker.ItemSpec{Name: "a"}))
	ends := func(want error, change func() error) {
		seen.expect(t, "start")
		check(t, change())
		equal(t, receive(t, causes), want)
		equal(t, errors.Is(want, context.Canceled), true)
	}
	ends(worker.ErrItemChanged, func() error { return tenants.Add(t.Context(), worker.ItemSpec{Name: "a", Data: []byte("1")}) })
	ends(worker.ErrMoving, func() error { return s.Move("a") })
	ends(worker.ErrCutOff, func() error { return s.Lose("a") })
	ends(worker.ErrLeaseExpired, func() error { s.ExpireLease(); s.RenewLease(); return nil })
	ends(worker.ErrItemRemoved, func() error { return tenants.Remove(t.Context(), "a") })
	check(t, s.Stop())
	log.Expect(t, 5, "ERROR", "set=tenants item=a", "not saved")
	log.Expect(t, 1, "Concurrency has no effect")
}

func TestAnItemReachesItsPartitionAndTheMonitorCountsBoth(t *testing.T) {
	reached, opened := make(chan worker.Partition, 1), &partition{handle: echo}
	w := eachTenant(func(ctx context.Context, item worker.Item) error {
		reached <- item.Grant.Opened()
		<-ctx.Done()
		panic("boom")
	})
	w.Open = func(context.Context, *worker.Grant) (worker.Partition, error) { return opened, nil }
	w.Monitor = &worker.Monitor{}
	equal(t, w.Monitor.Stats(), worker.Stats{})
	s := serve(t, 2, w)
	check(t, s.Client.Items("tenants").Add(t.Context(), worker.ItemSpec{Name: "a"}))
	equal(t, receive(t, reached), worker.Partition(opened))
	ask(t, s, "a", "")
	equal(t, w.Monitor.Stats(), worker.Stats{Attached: true, LeaseHeld: true, Partitions: 2, Items: 1, Attachments: 1, Succeeded: 1})
	check(t, s.Stop())
	equal(t, w.Monitor.Stats(), worker.Stats{Attachments: 1, Succeeded: 1, WorkFailures: 1, Panics: 1})
}

type refusals chan<- string

func (r refusals) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "no JSON object") {
		r <- "refused"
	}
	return len(line), nil
}

func TestAnItemWithAnUnreadableValueFailsUntilItIsAddedAgain(t *testing.T) {
	seen, refused := newEvents(), make(chan string, 99)
	w := eachTenant(func(_ context.Context, item worker.Item) error { seen.add("start %s", item.Name); return nil })
	w.Logger = slog.New(slog.NewTextHandler(refusals(refused), nil))
	tenants := serve(t, 1, w).Client.Items("tenants")
	check(t, tenants.PutValue(t.Context(), "a", `{"data": "gold"`))
	equal(t, receive(t, refused), "refused")
	check(t, tenants.PutValue(t.Context(), "empty", ""))
	seen.expect(t, "start empty")
	check(t, tenants.Add(t.Context(), worker.ItemSpec{Name: "a"}))
	seen.expect(t, "start a")
}
