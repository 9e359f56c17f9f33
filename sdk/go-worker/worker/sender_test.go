package worker

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
)

// senderRig is a sender whose stream records its frames, for tests in virtual time.
type senderRig struct {
	*sender
	recorder[pb.SendFrame, pb.ResultFrame]
	t *testing.T
}

func inSenderRig(t *testing.T, test func(*senderRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &senderRig{sender: &sender{wake: make(chan struct{}, 1), sent: map[uint64]*call{}}, t: t}
		go r.write(t.Context(), &r.recorder, &pb.Welcome{InFlightMax: 1024, PayloadBytesMax: 1 << 20})
		synctest.Wait()
		test(r)
	})
}

func (r *senderRig) call(ctx context.Context, size int) {
	deadline, limited := ctx.Deadline()
	if !limited {
		deadline = time.Now().Add(time.Hour)
	}
	go r.send(ctx, deadline, &pb.SendRequest{Payload: make([]byte, size)})
	synctest.Wait()
}

// answerCallers answers calls whose callers run only when the test resumes them.
func (r *senderRig) answerCallers(count int) (calls []*call) {
	frame := &pb.ResultFrame{}
	r.sender.mu.Lock()
	for id := range uint64(count) {
		c := &call{request: &pb.SendRequest{}, done: make(chan struct{}, 1)}
		r.sent[1000+id], r.count = c, r.count+1
		calls, frame.Id = append(calls, c), append(frame.Id, 1000+id)
	}
	r.sender.mu.Unlock()
	r.answer(frame)
	return calls
}

func (r *senderRig) expect(want ...[]uint64) {
	r.t.Helper()
	if got := r.written(); !reflect.DeepEqual(got, want) {
		r.t.Fatalf("the frames are %v, want %v", got, want)
	}
}

func TestCallersThatWereAnsweredTogetherShareTheirNextFrame(t *testing.T) {
	for _, answered := range []int{3, resumesPerWake + 3} {
		inSenderRig(t, func(r *senderRig) {
			calls := r.answerCallers(answered)
			for _, c := range calls[:2] {
				r.resume(c)
				r.call(r.t.Context(), 1)
			}
			r.expect()
			r.resume(calls[2])
			r.expect([]uint64{1, 2})
		})
	}
}

func TestALargeMessageDoesNotWaitForOtherCallers(t *testing.T) {
	inSenderRig(t, func(r *senderRig) {
		r.answerCallers(1)
		r.call(r.t.Context(), loneBytesMax+1)
		r.expect([]uint64{1})
	})
}

func TestACallerThatHasLeftHoldsBackNoMessage(t *testing.T) {
	for _, answeredAfter := range []time.Duration{0, time.Second, time.Second + answerGrace/2, time.Minute} {
		inSenderRig(t, func(r *senderRig) {
			ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
			defer cancel()
			r.call(ctx, 1)
			time.Sleep(answeredAfter)
			r.answer(&pb.ResultFrame{Id: []uint64{1}})
			r.call(r.t.Context(), 1)
			r.expect([]uint64{1}, []uint64{2})
		})
	}
	inSenderRig(t, func(r *senderRig) { // it is answered, but sees the end of its context first
		if _, failed := r.giveUp(endedIfPast(r.t.Context(), time.Now()), r.answerCallers(1)[0]); failed != nil {
			r.t.Error(failed)
		}
		r.call(r.t.Context(), 1)
		r.expect([]uint64{1})
	})
}

func TestEachSendWithoutADeadlineHasTheWholeDefaultTimeout(t *testing.T) {
	conn, _ := dial("127.0.0.1:1") // it only names a target, and never connects
	defer conn.Close()
	inSenderRig(t, func(r *senderRig) {
		client, id := &Client{conn, r.sender}, uint64(0)
		for _, each := range []struct {
			answeredAfter, took time.Duration
			draining            bool
			outcome             error
		}{
			{defaultTimeout - 1, defaultTimeout - 1, false, nil},
			{defaultTimeout - 1, defaultTimeout - 1, false, nil},
			{defaultTimeout + 1, defaultTimeout + 1, false, nil},
			{time.Hour, defaultTimeout + answerGrace, false, ErrUnknownOutcome},
			{1, 1, true, nil}, // no later message is sent
		} {
			id++
			answer := &pb.ResultFrame{Id: []uint64{id}, Draining: each.draining}
			time.AfterFunc(each.answeredAfter, func() { r.answer(answer) })
			r.expectSend(client, each.took, each.outcome)
		}
		r.expectSend(client, defaultTimeout, ErrNotExecuted)
	})
}

func (r *senderRig) expectSend(client *Client, took time.Duration, outcome error) {
	r.t.Helper()
	began := time.Now()
	_, err := client.Send(r.t.Context(), Outgoing{Key: "a"})
	if time.Since(began) != took || !errors.Is(err, outcome) || err != nil && !errors.Is(err, context.DeadlineExceeded) {
		r.t.Errorf("got %v after %v, want %v after %v", err, time.Since(began), outcome, took)
	}
}
