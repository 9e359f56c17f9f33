package worker

// This file has the packed form of frames, which the sidecar converts faster than protobuf: one
// MessagePack array of parallel arrays in field 14, as proto/parti/v1/stream.proto lists them.

import (
	"bytes"
	"encoding/binary"
	"net"

	pb "github.com/parti-dev/parti/sdk/go-worker/partiv1"
	"google.golang.org/protobuf/proto"
)

const (
	packedField                 = 14<<3 | 2
	messageArrays, resultArrays = 8, 3

	// The tags of MessagePack.
	tagFixIntMax           = 0x7f
	tagFixArray            = 0x90 // plus a length below 16
	tagBin8, tagBin32      = 0xc4, 0xc6
	tagUint8, tagUint64    = 0xcc, 0xcf
	tagArray16, tagArray32 = 0xdc, 0xdd
)

func isPacked(body []byte) bool { return len(body) > 0 && body[0] == packedField }

// canPack reports whether a frame has only messages, or only results without errors.
func canPack(frame proto.Message) bool {
	switch f := frame.(type) {
	case *pb.SendFrame:
		return f.Streams == nil
	case *pb.WorkerFrame:
		return f.Results != nil && f.Results.Chunks == nil && len(f.Results.Errors) == 0 && hasOnlyResults(f)
	}
	return false
}

// hasOnlyResults names each other field, because reflection is slow for code that runs per frame.
func hasOnlyResults(f *pb.WorkerFrame) bool {
	return len(f.Started)+len(f.Released)+len(f.Prepared)+len(f.AwaitingKeys) == 0 &&
		!f.Closing && f.ClosingWithinMs == 0 && f.Hello == nil && f.Busy == nil && f.Load == nil && f.Memory == nil &&
		f.EntityCounts == nil && f.FeedCounts == nil && f.Health == nil && f.Crash == nil && f.Retrying == nil
}

// packer encodes frames as parts for one vectored write, so that large values are not copied.
type packer struct {
	out   []byte      // all but the large values; reused by each frame
	cut   int         // the length of out that is in parts
	parts net.Buffers // pieces of out, alternating with large values
}

// pack returns head and the packed form of a frame for which canPack is true. The first part
// contains all of head. The parts are valid until the next call.
func (p *packer) pack(head []byte, frame proto.Message) net.Buffers {
	p.out, p.cut, p.parts = append(append(p.out[:0], head...), packedField, 0, 0, 0, 0), 0, p.parts[:0]
	start := len(p.out)
	switch f := frame.(type) {
	case *pb.SendFrame:
		p.out = append(p.out, tagFixArray+messageArrays)
		p.numbers(f.Id)
		p.numbers(f.Partition)
		p.numbers(f.IdempotentAt)
		p.bytes(f.Key)
		p.bytes(f.Payload)
		p.numbers(f.TimeoutMs)
		p.numbers(f.HeadersAt)
		p.bytes(f.Headers)
	case *pb.WorkerFrame:
		p.out = append(p.out, tagFixArray+resultArrays)
		p.numbers(f.Results.Id)
		p.out = append(p.out, tagFixArray) // no epochs
		p.bytes(f.Results.Payload)
	}
	if p.cut < len(p.out) {
		p.parts = append(p.parts, p.out[p.cut:])
	}
	size := sizeOf(p.parts) - start // as a varint that is padded to four bytes, which hold up to 256 MiB
	copy(p.parts[0][start-4:], []byte{byte(size) | 0x80, byte(size>>7) | 0x80, byte(size>>14) | 0x80, byte(size >> 21)})
	return p.parts
}

func (p *packer) numbers[T uint32 | uint64](values []T) {
	out := binary.BigEndian.AppendUint32(append(p.out, tagArray32), uint32(len(values)))
	for _, value := range values {
		out = binary.BigEndian.AppendUint64(append(out, tagUint64), uint64(value))
	}
	p.out = out
}

func (p *packer) bytes(values [][]byte) {
	out := binary.BigEndian.AppendUint32(append(p.out, tagArray32), uint32(len(values)))
	for _, value := range values {
		out = binary.BigEndian.AppendUint32(append(out, tagBin32), uint32(len(value)))
		if len(value) < largeBytesMin {
			out = append(out, value...)
		} else {
			p.parts, p.cut = append(p.parts, out[p.cut:], value), len(out)
		}
	}
	p.out = out
}

func sizeOf(parts net.Buffers) (size int) {
	for _, part := range parts {
		size += len(part)
	}
	return size
}

// unpack fills a frame from its packed form, and reports whether that is valid. It ignores further
// arrays, which a later version may add.
func unpack(body []byte, frame proto.Message) bool {
	size, length := binary.Uvarint(body[1:])
	if length <= 0 || size != uint64(len(body)-1-length) {
		return false
	}
	u := &unpacker{rest: body[1+length:]}
	switch arrays := u.length(); f := frame.(type) {
	case *pb.ResultFrame:
		f.Id, f.Epoch, f.Payload = unpackNumbers[uint64](u), unpackNumbers[uint64](u), unpackBytes(u)
		return !u.bad && arrays >= resultArrays
	case *pb.SidecarFrame:
		f.Deliver = &pb.Deliver{
			Id: unpackNumbers[uint64](u), Partition: unpackNumbers[uint32](u), Epoch: unpackNumbers[uint64](u),
			Key: unpackBytes(u), Payload: unpackBytes(u), TimeoutMs: unpackNumbers[uint32](u),
			HeadersAt: unpackNumbers[uint32](u), Headers: unpackBytes(u),
		}
		return !u.bad && arrays >= messageArrays
	}
	return false
}

// unpacker reads MessagePack. After the first error, it is bad and returns zero values.
type unpacker struct {
	rest []byte
	bad  bool
}

func (u *unpacker) take(size uint64) (taken []byte) {
	if u.bad = u.bad || size > uint64(len(u.rest)); !u.bad {
		taken, u.rest = u.rest[:size], u.rest[size:]
	}
	return taken
}

func (u *unpacker) number(size uint64) (value uint64) {
	for _, b := range u.take(size) {
		value = value<<8 | uint64(b)
	}
	return value
}

// tagged reads the number behind a tag from first to last. It has size bytes behind the first of
// these tags, and twice as many behind each next one.
func (u *unpacker) tagged(tag, first, last, size uint64) uint64 {
	u.bad = u.bad || tag < first || tag > last
	return u.number(size << (tag - first))
}

// length reads the length of an array.
func (u *unpacker) length() uint64 {
	tag := u.number(1)
	if tag&^15 == tagFixArray {
		return tag & 15
	}
	length := u.tagged(tag, tagArray16, tagArray32, 2)
	if u.bad = u.bad || length > uint64(len(u.rest)); u.bad {
		return 0
	}
	return length
}

func unpackNumbers[T uint32 | uint64](u *unpacker) []T {
	values := make([]T, u.length())
	for at := range values {
		value := u.number(1)
		if value > tagFixIntMax {
			value = u.tagged(value, tagUint8, tagUint64, 1)
		}
		values[at], u.bad = T(value), u.bad || uint64(T(value)) != value
	}
	return values
}

func unpackBytes(u *unpacker) [][]byte {
	values := make([][]byte, u.length())
	for at := range values {
		values[at] = bytes.Clone(u.take(u.tagged(u.number(1), tagBin8, tagBin32, 1)))
	}
	return values
}
