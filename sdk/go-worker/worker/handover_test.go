package worker_test

// No callback may claim that the next owner waits for it while the worker has no lease.

import (
	"context"
	"testing"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

func TestCloseWaitsForTheLeaseOrTheCutOff(t *testing.T) {
	for want, next := range map[string]*pb.SidecarFrame{
		"close 1, graceful true, held true":   {Lease: lease(0, 600_000)},
		"close 1, graceful false, held false": {Cancel: []*pb.Cancel{{Epoch: 1}}},
	} {
		seen := newEvents()
		_, a := attach(t, recording(seen, echo), 0, -1)
		check(t, a.Send(&pb.SidecarFrame{Revoke: []*pb.Revoke{{Epoch: 1}}}))
		roundTrip(t, a)
		check(t, a.Send(next))
		seen.expect(t, "open 1", want)
	}
}

func TestASandboxWithoutALeaseCutsOffItsHandovers(t *testing.T) {
	seen := newEvents()
	s := serve(t, 1, recording(seen, echo))
	s.ExpireLease()
	check(t, s.Move("a"))
	check(t, s.Stop())
	seen.expect(t, "open 1", "close 1, graceful false, held false", "open 2", "close 2, graceful false, held false")
}

func TestASandboxCutsOffAHandoverWhoseLeaseExpires(t *testing.T) {
	seen, ending := newEvents(), make(chan struct{})
	s := serve(t, 1, recording(seen, func(ctx context.Context, m *worker.Message) ([]byte, error) {
		seen.add("running")
		<-m.Grant.Ending()
		close(ending)
		<-ctx.Done()
		return nil, nil
	}))
	go s.Client.Send(t.Context(), worker.Outgoing{Key: "a"})
	seen.expect(t, "open 1", "running")
	moved := inBackground(func() error { return s.Move("a") })
	<-ending
	s.ExpireLease()
	check(t, receive(t, moved))
	seen.expect(t, "close 1, graceful false, held false", "open 2")
}
