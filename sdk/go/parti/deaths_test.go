package parti

import (
	"testing"
	"time"
)

func TestASubscriptionThatLastsForgetsEarlierDeaths(t *testing.T) {
	var died deaths
	for at, seconds := range []time.Duration{1, 1, 60, 1, 1, 1} {
		if err := died.countEarly(&Error{died: true}, seconds*time.Second); (err != nil) != (at == 5) {
			t.Fatalf("death %d: %v", at, err)
		}
	}
}
