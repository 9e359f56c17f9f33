package worker

// This file reuses the buffers of outgoing payloads, which spares large ones most garbage
// collections. Incoming payloads belong to the application, so they never enter these pools.

import (
	"bytes"
	"math/bits"
	"sync"
)

// copies has one pool per power of two, so that a small payload never holds a large buffer.
var copies [bits.UintSize]sync.Pool

func poolFor(data []byte) *sync.Pool { return &copies[bits.Len(uint(len(data)))] }

// pooledCopy returns a copy of data, in a recycled buffer if there is one.
func pooledCopy(data []byte) *[]byte {
	buffer, reused := poolFor(data).Get().(*[]byte)
	if !reused {
		buffer = new([]byte)
	}
	*buffer = append((*buffer)[:0], data...)
	return buffer
}

// recycle passes on a buffer that nothing reads any more.
func recycle(buffer *[]byte) { poolFor(*buffer).Put(buffer) }

// copyOfReply returns a copy of a reply or a chunk. A small one is cheaper to allocate than to pool.
func copyOfReply(data []byte) []byte {
	if len(data) < largeBytesMin {
		return bytes.Clone(data)
	}
	return *pooledCopy(data)
}

// recycleReplies passes on the buffers of replies or chunks that nothing reads any more.
func recycleReplies(payloads [][]byte) {
	for _, payload := range payloads {
		if len(payload) >= largeBytesMin {
			recycle(new(payload))
		}
	}
}
