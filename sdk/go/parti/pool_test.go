package parti

// The client against a model of the sidecar, in virtual time.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// modelSidecar answers after its work time, but never for a key that begins with "slow". It refuses
// those if they are crowded, and sheds the key "shed".
type modelSidecar struct {
	work                 time.Duration
	mu                   sync.Mutex
	open, most, requests int
	outcomes             map[string]int // of the keys that are not slow
}

func (s *modelSidecar) count(change int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open, s.requests, s.most = s.open+change, s.requests+max(0, change), max(s.most, s.open+change)
}

func (s *modelSidecar) RoundTrip(r *http.Request) (*http.Response, error) {
	s.count(1)
	defer s.count(-1)
	query := r.URL.Query()
	timeout, _ := time.ParseDuration(query.Get("timeout_ms") + "ms")
	took, status, body := time.Millisecond, http.StatusServiceUnavailable, ""
	switch slow := strings.HasPrefix(query.Get("key"), "slow"); {
	case query.Get("key") == "shed":
		body = `{"reason":"DEADLINE_EXCEEDED","executed":"NO"}`
	case slow && r.Header.Get("Parti-Crowded") != "":
		body = `{"reason":"OVERLOADED","executed":"NO"}`
	case slow || timeout < s.work:
		took, body = timeout, `{"reason":"DEADLINE_EXCEEDED","executed":"UNKNOWN"}`
	default:
		took, status = s.work, http.StatusOK
	}
	time.Sleep(took)
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(body))}, nil
}

// offer sends messages at a fixed interval with the default timeout, and counts their outcomes.
func offer(t *testing.T, work time.Duration, count int, interval time.Duration, keyOf func(int) string) *modelSidecar {
	s := &modelSidecar{work: work, outcomes: map[string]int{}}
	synctest.Test(t, func(t *testing.T) {
		client := newClient("http://127.0.0.1:0")
		client.transport.queued = s
		var calls sync.WaitGroup
		for number := range count {
			calls.Go(func() {
				began, outcome := time.Now(), "prompt"
				switch _, err := client.Send(t.Context(), Message{Key: keyOf(number)}); {
				case strings.HasPrefix(keyOf(number), "slow"):
					return
				case errors.Is(err, ErrNotExecuted):
					outcome = "refused"
				case err != nil:
					outcome = "unknown"
				case time.Since(began) > 2*work:
					outcome = "delayed"
				}
				s.mu.Lock()
				defer s.mu.Unlock()
				s.outcomes[outcome]++
			})
			time.Sleep(interval)
		}
		calls.Wait()
		if p := client.transport.pool; s.most > connectionsMax || p.taken+len(p.targets)+p.turns.Len() > 0 || p.cutoff != (cutoff{}) {
			t.Errorf("%d requests ran at once, and %d of %d targets are left", s.most, p.taken, len(p.targets))
		}
	})
	return s
}

func TestSlowKeysDelayNoOtherKey(t *testing.T) {
	for _, slowKeys := range []int{1, 16, 1_000_000} {
		s := offer(t, 20*time.Millisecond, 6000, 2*time.Millisecond, func(n int) string {
			return []string{fmt.Sprint("slow", n/2%slowKeys), fmt.Sprint(n % 8)}[n%2]
		})
		if s.outcomes["prompt"] != 3000 || s.requests > 9000 {
			t.Errorf("beside %d slow keys: %v in %d requests", slowKeys, s.outcomes, s.requests)
		}
	}
}

func TestABurstThatFitsWaitsForConnections(t *testing.T) {
	for keys, count := range map[int]int{1: 2048, 1_000_000: 4096} {
		s := offer(t, 2*time.Second, count, 0, func(n int) string { return fmt.Sprint(n % keys) })
		if s.outcomes["prompt"]+s.outcomes["delayed"] != count {
			t.Errorf("%d keys: %v", keys, s.outcomes)
		}
	}
}

func TestAnOverloadedPoolSendsOnlyRequestsWithTimeLeft(t *testing.T) {
	for keys, connections := range map[int]int{1: connectionsMax / 2, 1_000_000: connectionsMax} {
		const work = 4 * time.Second
		capacity := 12 * connections
		s := offer(t, work, 2*capacity, work/time.Duration(2*connections), func(n int) string { return fmt.Sprint(n % keys) })
		// The first missed deadline shows only after some rounds of requests were sent too late.
		if s.outcomes["prompt"]+s.outcomes["delayed"] < capacity*9/10 || s.outcomes["unknown"] > 2*connections {
			t.Errorf("%d keys: %v with a capacity of %d", keys, s.outcomes, capacity)
		}
	}
}

func TestAShedMessageIsNotRepeated(t *testing.T) {
	if s := offer(t, 0, 1, 0, func(int) string { return "shed" }); s.requests != 1 || s.outcomes["refused"] != 1 {
		t.Errorf("%v in %d requests", s.outcomes, s.requests)
	}
}

func TestACancelledWaiterIsNotExecutedAndLeavesThePool(t *testing.T) {
	client := newClient("http://127.0.0.1:0")
	client.transport.queued, client.transport.pool.taken = &modelSidecar{}, connectionsMax
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := client.Send(ctx, Message{Key: "a"})
	if !errors.Is(err, ErrNotExecuted) || ReasonOf(err) != "CANCELLED" || len(client.transport.pool.targets) > 0 {
		t.Error(err)
	}
}

func TestAReadOfALogDoesNotWaitForThePoolOfCalls(t *testing.T) {
	client, host := newClient("http://127.0.0.1:0"), &modelSidecar{}
	client.transport.queued, client.transport.pool.taken = host, connectionsMax
	if _, err := client.readLog(t.Context(), &line{Read: "http://127.0.0.1:0/read"}, "a", 0, 1); host.requests != 1 {
		t.Error(err)
	}
}

// The sidecar refuses nothing in a burst's first second, so only the pool can leave room for others.
func TestABurstToOneKeyTakesHalfOfTheConnections(t *testing.T) {
	s := offer(t, time.Second, connectionsMax, 0, func(int) string { return "busy" })
	if s.most != connectionsMax/2 {
		t.Errorf("%d requests ran at once", s.most)
	}
}

func TestASharedCallGetsAConnectionBeforeItsEntitysWaitingTurns(t *testing.T) {
	kind := NewKind[struct{}]("Tenant")
	add := NewTurn(kind, "add", func(*Turn[struct{}], None) (int, error) { return 0, nil })
	read := NewShared(kind, "read", func(*Shared[struct{}], None) (int, error) { return 0, nil })
	synctest.Test(t, func(t *testing.T) {
		client, s := newClient("http://127.0.0.1:0"), &modelSidecar{}
		client.transport.queued = s
		var calls sync.WaitGroup
		for range connectionsMax {
			calls.Go(func() { _, _ = add.Call(t.Context(), client, "slow", None{}) })
		}
		synctest.Wait()
		calls.Go(func() { _, _ = read.Call(t.Context(), client, "slow", None{}) })
		synctest.Wait()
		s.mu.Lock()
		if s.open != connectionsMax/2+1 {
			t.Errorf("%d requests are open", s.open)
		}
		s.mu.Unlock()
		calls.Wait()
	})
}
