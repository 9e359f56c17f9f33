package worker

import (
	"context"
	"log/slog"
	"testing"
	"time"
)

func TestOnlyAStreamThatLastsResetsTheBackoff(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	pauses := reconnects()
	for i, lasted := range []time.Duration{-time.Hour, -time.Hour, stableAfter} {
		pauses.since = time.Now().Add(-lasted)
		pauses.retry(ended, slog.Default(), "", nil)
		if want := []int{1, 2, 1}[i]; pauses.failures != want {
			t.Fatalf("stream %d: %d failures, want %d", i, pauses.failures, want)
		}
	}
}
