// The Go worker of computing.py, on one core. With the argument "cured", it follows the manual.
package main

import (
	"context"
	"crypto/sha256"
	"log"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/parti-dev/parti/sdk/go-worker/worker"
)

func compute(rounds int) (sum [sha256.Size]byte) {
	for range rounds {
		sum = sha256.Sum256(sum[:])
	}
	return sum
}

// roundsPerSecond measures the speed of compute, because a goroutine has no clock of its CPU time.
func roundsPerSecond() (best float64) {
	const rounds = 5_000
	for range 50 {
		began := time.Now()
		compute(rounds)
		best = max(best, rounds/time.Since(began).Seconds())
	}
	return best
}

func main() {
	runtime.GOMAXPROCS(1)
	speed, cured := roundsPerSecond(), os.Args[1] == "cured"
	w := worker.Worker{Concurrency: worker.ByKey}
	w.Handle = func(ctx context.Context, m *worker.Message) ([]byte, error) {
		// The context ends 250 ms after the deadline of the call.
		if deadline, _ := ctx.Deadline(); cured && time.Until(deadline) < 750*time.Millisecond {
			return nil, context.DeadlineExceeded
		}
		seconds, err := strconv.ParseFloat(string(m.Data), 64)
		sum := compute(int(seconds * speed))
		return sum[:], err
	}
	if cured {
		w.Credits = 2
	}
	if err := w.Serve(context.Background()); err != nil {
		log.Fatal(err)
	}
}
