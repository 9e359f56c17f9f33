package parti_test

// The client against a scripted sidecar, for failures that a real one does not produce on demand.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

func drop(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func answer(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }
}

func refuse(reason string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, fmt.Sprintf(`{"reason":%q,"executed":"NO"}`, reason), http.StatusServiceUnavailable)
	}
}

// scripted returns a client whose requests the steps answer in order, and those requests.
func scripted(t *testing.T, steps ...http.HandlerFunc) (*parti.Client, chan *http.Request) {
	script, seen := make(chan http.HandlerFunc, len(steps)), make(chan *http.Request, 1000)
	for _, step := range steps {
		script <- step
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen <- r
		select {
		case step := <-script:
			step(w, r)
		default:
			refuse("INTERNAL")(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return of(parti.NewClient(server.URL)).ok(t), seen
}

func TestACallIsRepeatedUnderItsID(t *testing.T) {
	client, seen := scripted(t, drop, refuse("OVERLOADED"), answer("7"))
	of(add.Call(t.Context(), client, "a", 1)).is(t, 7)
	id := (<-seen).URL.Query().Get("id")
	equal(t, []string{(<-seen).URL.Query().Get("id"), (<-seen).URL.Query().Get("id")}, []string{id, id})
}

func TestTheTimeoutOfAnotherCallInItsGroupOnlyCancelsACall(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context()) // as in an errgroup
	client, _ := scripted(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		cancel(&parti.Error{Reason: "DEADLINE_EXCEEDED", Executed: parti.ExecutedUnknown})
		<-r.Context().Done()
	})
	equal(t, parti.ReasonOf(of(add.Call(ctx, client, "a", 1)).err), "CANCELLED")
}

func TestOnlyTheGeneratedIDOfASharedMethodIsMarked(t *testing.T) {
	client, seen := scripted(t, answer("[]"), answer("[]"), answer("1"))
	of(page.Call(t.Context(), client, "a", span{})).ok(t)
	of(page.Call(t.Context(), client, "a", span{}, parti.WithID("chosen"))).ok(t)
	of(add.Call(t.Context(), client, "a", 1)).ok(t)
	for _, want := range []string{"true", "", ""} {
		equal(t, (<-seen).URL.Query().Get("generated"), want)
	}
}

func TestARefusalAfterALostAttemptIsUnknown(t *testing.T) {
	client, _ := scripted(t, drop, refuse("NOT_FOUND"))
	of(add.Call(t.Context(), client, "a", 1)).fails(t, "NOT_FOUND (executed: UNKNOWN)")
}

func TestAMessageOrWriteThatMayHaveRunIsNotRepeated(t *testing.T) {
	client, seen := scripted(t, drop, drop, drop)
	const unknown = "CONNECTION_LOST (executed: UNKNOWN)"
	of(client.Send(t.Context(), parti.Message{Key: "a"})).fails(t, unknown)
	of(client.Store.Put(t.Context(), "a", nil)).fails(t, unknown)
	of(client.Store.Txn(t.Context(), parti.Txn{})).fails(t, unknown)
	equal(t, len(seen), 3)
}

func TestAResultIsNeverRounded(t *testing.T) {
	client, _ := scripted(t, answer(`{"id":9007199254740993}`))
	of(parti.Remote[none, any]("A", "b").Call(t.Context(), client, "a", none{})).fails(t, "YES", "result.id")
}

func TestAStreamWithoutItsLastEventIsUnknown(t *testing.T) {
	client, _ := scripted(t, answer("data: {\"data\":\"a\"}\n\n"))
	collect(client.Stream(t.Context(), parti.Message{Key: "a"}), 9).fails(t, "UNKNOWN")
}

func TestAWatchResumesBehindItsLastEvent(t *testing.T) {
	changes := func(n int) string { return fmt.Sprintf("id: h:%d\ndata: {\"changes\":[{\"revision\":%[1]d}]}\n\n", n) }
	client, seen := scripted(t, answer(": keep-alive\n\n"+changes(2)+"id: h:3\ndata: {\"chan"),
		answer(changes(3)+"event: error\ndata: {\"reason\":\"COMPACTED\"}\n\n"))
	got := collect(client.Store.Watch(t.Context(), "", 1), 9)
	got.fails(t, "COMPACTED")
	equal(t, got.value, []parti.Change{{Value: []byte{}, Revision: 2}, {Value: []byte{}, Revision: 3}})
	_, again := <-seen, <-seen
	equal(t, []string{again.Header.Get("Last-Event-ID"), again.URL.Query().Get("after")}, []string{"h:2", ""})
}

func TestAWatchThatKeepsBeingInterruptedBacksOff(t *testing.T) {
	t.Parallel()
	cut := answer("id: h:1\nevent: start\ndata: {}\n\n")
	client, _ := scripted(t, cut, cut, cut, cut)
	began := time.Now()
	collect(client.Store.Watch(t.Context(), "", 1), 9).fails(t, "INTERNAL")
	equal(t, time.Since(began) >= 1500*time.Millisecond, true)
}

func TestASubscriptionTellsANewRevisionFromARepeatAfterAMove(t *testing.T) {
	one := func(id string) string { return "id: " + id + "\ndata: {\"chunk\":1}\n\n" }
	const moved, two = "event: error\ndata: {\"reason\":\"OWNER_LOST\"}\n\n", "id: c\ndata: {\"chunk\":2}\n\n"
	client, _ := scripted(t, answer(one("a")+moved), answer(one("b")+moved), answer(one("b")+two))
	collect(counts.Call(t.Context(), client, "a", none{}), 3).is(t, []int{1, 1, 2})
}

func TestALockIsLostWhenItsSessionIsOver(t *testing.T) {
	t.Parallel()
	client, _ := scripted(t, answer(`{"held":true,"session":1,"token":5,"valid_ms":6000}`), refuse("SESSION_OVER"))
	lock := of(client.Lock(t.Context(), "a")).ok(t)
	<-lock.Context().Done()
	contains(t, context.Cause(lock.Context()).Error(), "session has expired")
	equal(t, errors.Is(lock.Release(), parti.ErrLockLost), true)
}

const expiredGrant = `{"held":true,"session":1,"token":5,"valid_ms":0}`

func TestAWaiterWhoseGrantHasExpiredQueuesAgain(t *testing.T) {
	client, _ := scripted(t, answer(expiredGrant), refuse("SESSION_OVER"),
		answer(`{"held":true,"session":2,"token":7,"valid_ms":600000}`), answer(`{}`))
	lock := of(client.Lock(t.Context(), "a")).ok(t)
	equal(t, lock.Token, 7)
	equal(t, lock.Release(), nil)
}

func TestASingleAttemptReleasesAGrantThatHasExpired(t *testing.T) {
	client, seen := scripted(t, answer(expiredGrant), answer(`{}`))
	_, err := client.TryLock(t.Context(), "a")
	equal(t, err, parti.ErrLocked)
	<-seen
	if len(seen) != 1 {
		t.Fatalf("%d requests follow the attempt", len(seen))
	}
	released := (<-seen).URL
	equal(t, []string{released.Path, released.Query().Get("session")}, []string{"/v1/lock/release", "1"})
}

func TestARenewalExtendsALockAndAFailedOneIsRepeated(t *testing.T) {
	t.Parallel()
	client, _ := scripted(t, answer(`{"held":true,"session":1,"token":5,"valid_ms":6000}`),
		refuse("INTERNAL"), answer(`{"valid_ms":600000}`))
	lock := of(client.Lock(t.Context(), "a")).ok(t)
	time.Sleep(6100 * time.Millisecond)
	equal(t, lock.Release(), nil)
}

const workerLost = "event: error\ndata: {\"reason\":\"WORKER_LOST\",\"executed\":\"UNKNOWN\"}\n\n"

func letter(id, more string) string {
	return fmt.Sprintf("id: %s\ndata: {\"chunk\":%[1]q%s}\n\n", id, more)
}

func TestEventsResumeBehindTheLastIDAndReportAReplyThatStartsOver(t *testing.T) {
	over := letter("x", `,"first":true`) + "event: end\ndata: {}\n\n"
	client, seen := scripted(t, answer(letter("a", "")), answer(letter("b", "")+workerLost), answer(over))
	equal(t, shown(collect(spell.Events(t.Context(), client, "a", "", ""), 9).ok(t)), "*ab*x")
	for _, want := range []string{"", "a", "b"} {
		equal(t, (<-seen).Header.Get("Last-Event-ID"), want)
	}
}

func TestAnInterruptedStreamIsUnknownWithoutEventsAndAfterARefusal(t *testing.T) {
	lost := answer(letter("a", "") + workerLost)
	client, _ := scripted(t, lost, lost, refuse("NOT_FOUND"))
	collect(spell.Call(t.Context(), client, "a", ""), 9).fails(t, "WORKER_LOST (executed: UNKNOWN)")
	collect(spell.Events(t.Context(), client, "a", "", ""), 9).fails(t, "NOT_FOUND (executed: UNKNOWN)")
}

const workerDied = "event: error\ndata: {\"reason\":\"WORKER_LOST\",\"executed\":\"UNKNOWN\",\"worker_died_ms\":1798441200000}\n\n"
const fatalCall = "event: error\ndata: {\"reason\":\"HANDLER_FAILED\",\"executed\":\"UNKNOWN\"}\n\n"

func TestStreamsTellTheSidecarOfTheirLastDeathAndEndWhenItSaysSo(t *testing.T) {
	t.Parallel()
	const one = "data: {\"chunk\":1}\n\n"
	client, seen := scripted(t, answer(one+workerDied), answer(one+workerLost), answer(one+fatalCall),
		answer(letter("a", "")+workerDied), answer(workerLost), answer(fatalCall))
	collect(counts.Call(t.Context(), client, "a", none{}), 9).fails(t, "HANDLER_FAILED (executed: UNKNOWN)")
	collect(spell.Events(t.Context(), client, "a", "", ""), 9).fails(t, "HANDLER_FAILED (executed: UNKNOWN)")
	var sent []string
	for range len(seen) {
		sent = append(sent, (<-seen).Header.Get("Parti-Worker-Died-Ms"))
	}
	const at = "1798441200000"
	equal(t, sent, []string{"", at, at, "", at, at})
}

func TestEventsAreNotResumedAfterShedding(t *testing.T) {
	client, seen := scripted(t, refuse("DEADLINE_EXCEEDED"))
	collect(spell.Events(t.Context(), client, "a", "", ""), 9).fails(t, "DEADLINE_EXCEEDED (executed: NO)")
	equal(t, len(seen), 1)
}

func TestALostWorkerIsATimeoutOnlyAtTheDeadline(t *testing.T) {
	for _, late := range []bool{false, true} {
		client, _ := scripted(t, func(w http.ResponseWriter, r *http.Request) {
			if late {
				time.Sleep(of(time.ParseDuration(r.URL.Query().Get("timeout_ms") + "ms")).value)
			}
			http.Error(w, `{"reason":"WORKER_LOST","executed":"UNKNOWN"}`, http.StatusGatewayTimeout)
		})
		ctx, cancel := context.WithTimeout(t.Context(), map[bool]time.Duration{false: time.Minute, true: time.Second}[late])
		_, err := add.Call(ctx, client, "a", 1)
		cancel()
		equal(t, []bool{errors.Is(err, parti.ErrUnknownOutcome), errors.Is(err, context.DeadlineExceeded)}, []bool{true, late})
	}
}
