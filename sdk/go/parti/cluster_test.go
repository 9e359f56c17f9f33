package parti_test

// The client against the cluster at PARTI_TEST_URL, whose worker is tests/sdks/echo.py.

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"iter"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/parti-dev/parti/sdk/go/parti"
)

var binary = []byte{0xff, 0, ' '}

func connect(t *testing.T) *parti.Client {
	address := os.Getenv("PARTI_TEST_URL")
	if address == "" {
		t.Skip("PARTI_TEST_URL is not set")
	}
	return of(parti.NewClient(address)).ok(t)
}

func TestClusterSendCarriesKeysBytesAndHeaders(t *testing.T) {
	ctx, client := t.Context(), connect(t)
	message := parti.Message{Key: "../a b+é", Data: []byte("describe"), Idempotent: true,
		Headers: map[string]string{"x(y)_z": " é%+\n"}}
	reply := of(client.Send(ctx, message)).ok(t)
	var described []any
	equal(t, json.Unmarshal(reply.Data, &described), nil)
	equal(t, described, []any{message.Key, float64(reply.Partition), float64(reply.Epoch), map[string]any{"x(y)_z": " é%+\n"}})
	partition := 3
	reply = of(client.Send(ctx, parti.Message{Partition: &partition, Data: binary})).ok(t)
	equal(t, reply, parti.Reply{Data: binary, Partition: 3, Epoch: reply.Epoch})
	of(client.Send(ctx, parti.Message{Key: "a", Data: []byte("fail")})).fails(t, failed)
	of(client.Send(ctx, parti.Message{})).fails(t, "EMPTY_KEY (executed: NO)")
}

func TestClusterStreamEndsFailsOrIsCancelled(t *testing.T) {
	client, key := connect(t), rand.Text()
	stream := func(data string, limit int, timeout time.Duration) outcome[[][]byte] {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		return collect(client.Stream(ctx, parti.Message{Key: key, Data: []byte(data)}), limit)
	}
	stream("a,\xff", 9, time.Minute).is(t, [][]byte{{'a'}, {0xff}})
	stream("a,fail", 9, time.Minute).fails(t, failed)
	stream("a,hang", 1, time.Hour).is(t, [][]byte{{'a'}})
	stream("b", 9, time.Minute).is(t, [][]byte{{'b'}}) // waits until the handler before it has ended
}

func TestClusterKeysAreReadWrittenAndDeleted(t *testing.T) {
	ctx, store, key := t.Context(), connect(t).Store, "../"+rand.Text()+"+\xff"
	of(store.Get(ctx, key)).is(t, nil)
	created := of(store.Put(ctx, key, nil, parti.IfRevision(0))).ok(t)
	of(store.Put(ctx, key, nil, parti.IfRevision(0))).fails(t, "CONFLICT")
	revision := of(store.Put(ctx, key, binary, parti.IfRevision(created))).ok(t)
	entry := parti.Entry{Key: key, Value: binary, Revision: revision, Created: created}
	of(store.Get(ctx, key)).is(t, &entry)
	entries, _, err := store.Range(ctx, key)
	of(entries, err).is(t, []parti.Entry{entry})
	of(store.Delete(ctx, key, parti.IfRevision(created))).fails(t, "CONFLICT")
	of(store.Delete(ctx, key)).is(t, true)
	of(store.Delete(ctx, key)).is(t, false)
}

func TestClusterRangeIsReadPageByPage(t *testing.T) {
	ctx, store, prefix := t.Context(), connect(t).Store, rand.Text()
	for _, name := range []string{"a", "b", "c"} {
		of(store.Put(ctx, prefix+name, bytes.Repeat([]byte(name), 600_000))).ok(t)
	}
	entries, _, err := store.Range(ctx, prefix)
	equal(t, len(of(entries, err).ok(t)), 3)
}

func TestClusterTransactionTakesOneBranch(t *testing.T) {
	ctx, store, key := t.Context(), connect(t).Store, rand.Text()
	claim := parti.Txn{If: []parti.Compare{parti.Revision(key, parti.Equal, 0)},
		Then: []parti.Action{parti.Put(key, binary)}, Else: []parti.Action{parti.Get(key)}}
	first, second := of(store.Txn(ctx, claim)).ok(t), of(store.Txn(ctx, claim)).ok(t)
	equal(t, []bool{first.Succeeded, second.Succeeded}, []bool{true, false})
	equal(t, second.Results, []parti.ActionResult{{Found: true, Value: binary, Revision: first.Revision}})
	conditions := []parti.Compare{parti.Value(key, parti.NotEqual, nil), parti.Created(key, parti.Greater, 0)}
	of(store.Txn(ctx, parti.Txn{If: conditions, Then: []parti.Action{parti.Delete(key)}})).ok(t)
	of(store.Get(ctx, key)).is(t, nil)
}

func TestClusterWatchSeesChangesUntilItsContextEnds(t *testing.T) {
	store, key := connect(t).Store, rand.Text()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, after, err := store.Range(ctx, key)
	next, stop := iter.Pull2(store.Watch(ctx, key, of(after, err).ok(t)))
	defer stop()
	revision := of(store.Put(ctx, key, binary)).ok(t)
	change, err, _ := next()
	of(change, err).is(t, parti.Change{Key: key, Value: binary, Revision: revision})
	of(store.Delete(ctx, key)).ok(t)
	change, err, _ = next()
	equal(t, of(change, err).ok(t).Deleted, true)
	cancel()
	_, err, _ = next()
	equal(t, errors.Is(err, context.Canceled), true)
}

func TestClusterElectionHasOneLeaderAndACandidateCanGiveUp(t *testing.T) {
	ctx, client, name := t.Context(), connect(t), rand.Text()
	next, stop := iter.Pull2(client.Observe(ctx, name))
	defer stop()
	holder, err, _ := next()
	of(holder, err).is(t, nil)
	first := of(client.Elect(ctx, name, binary)).ok(t)
	leader := &parti.Holder{Token: first.Token, Value: binary}
	holder, err, _ = next()
	of(holder, err).is(t, leader)
	of(client.Holder(ctx, name)).is(t, leader)
	equal(t, of(client.TryLock(ctx, name)).err, parti.ErrLocked)
	impatient, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	_, err = client.Lock(impatient, name, parti.WithTTL(time.Minute))
	equal(t, errors.Is(err, context.DeadlineExceeded), true)
	equal(t, first.Release(), nil)
	second := of(client.TryLock(ctx, name)).ok(t) // the candidate that gave up has left the queue
	equal(t, []bool{first.Held(), second.Held(), second.Token > first.Token}, []bool{false, true, true})
	equal(t, second.Release(), nil)
}

func TestClusterLockIsLostBeforeTheNextHolderBegins(t *testing.T) {
	ctx, client, name := t.Context(), connect(t), rand.Text()
	var cut atomic.Bool
	forward := httputil.NewSingleHostReverseProxy(of(url.Parse(os.Getenv("PARTI_TEST_URL"))).ok(t))
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cut.Load() {
			<-r.Context().Done()
			return
		}
		cut.Store(strings.HasSuffix(r.URL.Path, "renew"))
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	first := of(of(parti.NewClient(proxy.URL)).ok(t).Lock(ctx, name, parti.WithTTL(3*time.Second))).ok(t)
	second := of(client.Lock(ctx, name)).ok(t)
	// A timer that was due while this process was not scheduled may still be waiting for a thread.
	for tries := 0; first.Context().Err() == nil && tries < 20; tries++ {
		time.Sleep(time.Millisecond)
	}
	equal(t, errors.Is(context.Cause(first.Context()), parti.ErrLockLost), true)
	cut.Store(false)
	equal(t, errors.Is(first.Release(), parti.ErrLockLost), true)
	equal(t, of(client.Holder(ctx, name)).ok(t).Token, second.Token)
	equal(t, second.Release(), nil)
}
