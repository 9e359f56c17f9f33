package worker

import "time"

// The defaults and limits of this package.
const (
	protocolVersion = 1
	byKey           = 1<<32 - 1 // the partition of a message that is sent by key

	// Frames.
	frameBytesTarget  = 64 << 10 // a frame takes no more items above this size
	frameItemsMax     = 1024
	grpcBytesMax      = 16 << 20
	grpcWindowBytes   = 4 << 20 // what gRPC buffers for a stream whose reader is slow
	grpcBufferBytes   = 256 << 10
	readBufferBytes   = 256 << 10 // a frame up to this size is decoded where it was read
	socketBufferBytes = 2 << 20
	loneBytesMax      = 8 << 10 // an idle stream takes this much without waiting
	largeBytesMin     = 4 << 10 // a payload of at least this size is written from its own buffer
	keyBytesMax       = 1 << 10
	headersBytesMax   = 4 << 10
	errorTextBytesMax = 1000
	streamWindowBytes = 64 << 10 // fixed by the protocol, like the overhead of a chunk
	chunkOverhead     = 64
	memoryPieceBytes  = 256 << 10

	// Streams to the sidecar.
	welcomeTimeout    = 5 * time.Second
	streamEndTimeout  = time.Second      // for the sidecar to end a stream that this side has closed
	pingAfter         = 10 * time.Second // of silence
	pingTimeout       = 3 * time.Second
	reconnectPause    = 50 * time.Millisecond
	reconnectPauseMax = 2 * time.Second
	stableAfter       = time.Second // a stream that lasts this long resets the backoff
	failuresPerLog    = 16          // of a loop that retries

	// The client.
	defaultTimeout    = 30 * time.Second
	timeoutMax        = time.Hour
	answerGrace       = 50 * time.Millisecond // after a deadline: the answer tells whether it ran
	retryPause        = 20 * time.Millisecond
	retryPauseMax     = time.Second
	repeatLeftMin     = 100 * time.Millisecond // with less, a repeat after a full limit would end unknown
	resumesPerWake    = 64                     // a queued call lets at most this many answered callers run first
	unsettledMax      = 65536
	unsettledBytesMax = 64 << 20

	// The worker.
	defaultCredits          = 1024
	defaultPartitionCredits = 256
	creditsMax              = 65536
	defaultDrainTimeout     = 30 * time.Second
	cutOffTimeout           = 5 * time.Second        // for cancelled work to end before the next epoch or the end of Serve
	callbacksMax            = 64                     // concurrent calls of Open and Close
	preparesMax             = 4                      // concurrent calls of Prepare ahead of a move
	deadlineGrace           = 250 * time.Millisecond // for handlers, so that the sidecar reports a deadline first
	expiryLeadMax           = 30 * time.Millisecond  // how long before its deadline a waiting message is refused
	expiryStep              = 5 * time.Millisecond   // messages that are due within this time are refused together
	chainLinksMax           = 64
	loadInterval            = time.Second
	healthCheckTimeout      = 10 * time.Second
	chargeMax               = 1e15
	restartPause            = 100 * time.Millisecond // of background work that failed
	restartPauseMax         = 30 * time.Second

	// Failures and stuck code.
	failureLogInterval = 10 * time.Second // between the lines that count an error's repeats
	failureKindsMax    = 32               // of one topic in that interval
	watchInterval      = time.Second
	overdueAfter       = 5 * time.Second  // code that outlives its context by this much is logged
	slowCallback       = 30 * time.Second // and so is an Open or Close that takes this long
	stuckTimeout       = time.Minute      // an epoch that outlives its cut-off by this much ends Serve
	stuckNamesMax      = 8

	// Items.
	itemNameBytesMax  = 512
	itemWeightMax     = 1_000_000
	itemValueBytesMax = 12 << 10
	itemLevelsMax     = 200
	itemsPerBatch     = 128 // the most actions of one transaction
	itemReadsMax      = 64  // concurrent reads for one set
	itemListTimeout   = 5 * time.Second

	// Items that keep failing.
	itemFailuresReported = 3                // after this many failures in a row, an item is reported
	itemAttempt          = 20 * time.Second // until an attempt has run this long without a failure
	itemReportEvery      = 2 * time.Second
	itemsNamedMax        = 256 // of one set; further ones are only counted
)
