// Package raw passes gRPC messages as bytes, so that no generated code is needed.
package raw

// Codec encodes and decodes a *[]byte.
type Codec struct{}

func (Codec) Name() string                       { return "proto" }
func (Codec) Marshal(v any) ([]byte, error)      { return *v.(*[]byte), nil }
func (Codec) Unmarshal(data []byte, v any) error { *v.(*[]byte) = data; return nil }
