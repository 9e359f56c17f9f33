package worker

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/crypto/blake2b"
)

// chainHeader lists the partitions and keys whose handlers wait for a message's reply. A message to
// one of them could never run, so the sidecar or the worker refuses it at once.
const chainHeader = "parti-chain"

// caller describes what a running handler or Open blocks. It travels in their context.
type caller struct {
	before      string // the chain of the message that is being handled
	concurrency Concurrency
	partition   int
	key         string
	returned    atomic.Bool
}

var warnOfDroppedChain = sync.OnceFunc(func() {
	slog.Warn("parti: a message's headers leave no room for " + chainHeader + ", so a deadlock would last until its deadline")
})

type callerKey struct{}

// targetKey holds the target of the worker's sidecar. Any other may belong to another cluster, in
// which the partitions with the chain's numbers do not wait.
type targetKey struct{}

func withCaller(ctx context.Context, c *caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// link returns the name of what the caller blocks, in the form that all SDKs share.
func (c *caller) link() string {
	switch c.concurrency {
	case ByPartition:
		return strconv.Itoa(c.partition)
	case ByKey:
		digest, _ := blake2b.New(8, nil) // the size is valid
		digest.Write([]byte(c.key))
		return fmt.Sprintf("%d/%x", c.partition, digest.Sum(nil))
	}
	return ""
}

// chainOf returns the chain for a message that is sent with ctx; it is empty outside a handler.
func chainOf(ctx context.Context, target string) string {
	c, _ := ctx.Value(callerKey{}).(*caller)
	if c == nil || c.returned.Load() || ctx.Value(targetKey{}) != target {
		return ""
	}
	links := strings.Fields(c.before + " " + c.link())
	return strings.Join(links[max(0, len(links)-chainLinksMax):], " ")
}
