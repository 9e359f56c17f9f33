package worker

// This file has the packed form of frames, which the sidecar converts faster than protobuf: one
// MessagePack array of parallel arrays in field 14, as proto/parti/v1/stream.proto lists them.

import (
	"bytes"
	"encoding/binary"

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
		results := f.Results
		f.Results = nil
		others := proto.Size(f)
		f.Results = results
		return others == 0 && results != nil && results.Chunks == nil && len(results.Errors) == 0
	}
	return false
}

// appendPacked appends the packed form of a frame for which canPack is true.
func appendPacked(out []byte, frame proto.Message) []byte {
	out = append(out, packedField, 0, 0, 0, 0)
	start := len(out)
	switch f := frame.(type) {
	case *pb.SendFrame:
		out = packNumbers(append(out, tagFixArray+messageArrays), f.Id)
		out = packNumbers(out, f.Partition)
		out = packNumbers(out, f.IdempotentAt)
		out = packBytes(out, f.Key)
		out = packBytes(out, f.Payload)
		out = packNumbers(out, f.TimeoutMs)
		out = packNumbers(out, f.HeadersAt)
		out = packBytes(out, f.Headers)
	case *pb.WorkerFrame:
		out = packNumbers(append(out, tagFixArray+resultArrays), f.Results.Id)
		out = append(out, tagFixArray) // no epochs
		out = packBytes(out, f.Results.Payload)
	}
	size := len(out) - start // as a varint that is padded to four bytes, which hold up to 256 MiB
	copy(out[start-4:], []byte{byte(size) | 0x80, byte(size>>7) | 0x80, byte(size>>14) | 0x80, byte(size >> 21)})
	return out
}

func packNumbers[T uint32 | uint64](out []byte, values []T) []byte {
	out = binary.BigEndian.AppendUint32(append(out, tagArray32), uint32(len(values)))
	for _, value := range values {
		out = binary.BigEndian.AppendUint64(append(out, tagUint64), uint64(value))
	}
	return out
}

func packBytes(out []byte, values [][]byte) []byte {
	out = binary.BigEndian.AppendUint32(append(out, tagArray32), uint32(len(values)))
	for _, value := range values {
		out = append(binary.BigEndian.AppendUint32(append(out, tagBin32), uint32(len(value))), value...)
	}
	return out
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
